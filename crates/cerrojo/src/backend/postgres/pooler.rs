//! Detects a pooler between us and the server.
//!
//! A pooler gives its clients cancel keys of its own. PgBouncer 1.18 exits when many clients cancel, so nothing is
//! cancelled through a pooler.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::{
    CancelToken,
    tls::{ChannelBinding, TlsConnect, TlsStream},
};

use crate::runtime::mutex::Mutex;

/// A cancel request: its length, a code, the process id, a secret.
const MESSAGE_BYTES: usize = 16;
const PROCESS_ID: std::ops::Range<usize> = 8..12;

/// Whether the cancel key belongs to this process of the server.
pub(crate) async fn is_key_of(process: i32, token: &CancelToken) -> bool {
    let recorder = Recorder::default();
    // The driver reveals the process id only in a cancel request.
    let sent = token.cancel_query_raw(recorder.clone(), Plain).await;
    sent.is_ok() && recorder.process_id() == Some(process)
}

/// An in-memory stream that records what is written, and pretends to accept TLS.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<u8>>>);

impl Recorder {
    fn process_id(&self) -> Option<i32> {
        let written = self.0.lock();
        let message = written.get(written.len().checked_sub(MESSAGE_BYTES)?..)?;
        message.get(PROCESS_ID)?.try_into().ok().map(i32::from_be_bytes)
    }
}

impl AsyncRead for Recorder {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Recorder {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        written: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().extend_from_slice(written);
        Poll::Ready(Ok(written.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Recorder {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

struct Plain;

impl TlsConnect<Recorder> for Plain {
    type Stream = Recorder;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Recorder>>;

    fn connect(self, stream: Recorder) -> Self::Future {
        std::future::ready(Ok(stream))
    }
}
