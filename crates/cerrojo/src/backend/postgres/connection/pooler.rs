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

use crate::kit::mutex::Mutex;

/// A cancel request: its length, a code, the process id, a secret.
const MESSAGE_BYTES: usize = 16;
const PROCESS_ID: std::ops::Range<usize> = 8..12;

/// Whether the key is that of this process of the server.
pub(crate) async fn is_key_of(process: i32, token: &CancelToken) -> bool {
    let heard = Heard::default();
    // The driver reveals the process id only in a cancel request.
    let told = token.cancel_query_raw(heard.clone(), Plain).await;
    told.is_ok() && heard.process_id() == Some(process)
}

/// An in-memory stream that records what is written, and pretends to accept TLS.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Vec<u8>>>);

impl Heard {
    fn process_id(&self) -> Option<i32> {
        let said = self.0.lock();
        let message = said.get(said.len().checked_sub(MESSAGE_BYTES)?..)?;
        message.get(PROCESS_ID)?.try_into().ok().map(i32::from_be_bytes)
    }
}

impl AsyncRead for Heard {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Heard {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        said: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().extend_from_slice(said);
        Poll::Ready(Ok(said.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Heard {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

struct Plain;

impl TlsConnect<Heard> for Plain {
    type Stream = Heard;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Heard>>;

    fn connect(self, stream: Heard) -> Self::Future {
        std::future::ready(Ok(stream))
    }
}
