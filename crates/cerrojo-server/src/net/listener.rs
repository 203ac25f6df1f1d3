//! Accepts connections, up to their limit.

use std::{io, net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use cerrojo::{Result, clock};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

use super::{
    connection::{Connection, Http},
    socket::{accept, bind, configure, raise_open_files},
    tls::Tls,
};
use crate::{
    api::Door,
    limits::{Count, Counted},
    meters,
    protocol::Problem,
    settings::Settings,
};

/// Open files that connections leave to the store, to changed files, and to refusals.
const FILES_KEPT: u32 = 128;
/// How many refused connections get an answer at a time.
const REFUSALS_MAX: u32 = 32;
const REFUSAL_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<Tls>,
    pub(crate) connections_max: NonZeroU32,
    refusals: Count,
}

impl Listener {
    pub(crate) fn bind(settings: &Settings) -> Result<Self> {
        let tls = settings.tls.clone().map(Tls::load).transpose()?;
        let (socket, address) = bind(settings.listen)?;
        let files = raise_open_files();
        let by_files = NonZeroU32::new(files.saturating_sub(FILES_KEPT).max(files / 2));
        let connections_max =
            settings.limits.connections_max.min(by_files.unwrap_or(NonZeroU32::MIN));
        Ok(Self { socket, address, tls, connections_max, refusals: Count::default() })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Never ends.
    pub(crate) async fn serve(&self, door: Door) {
        let http = Arc::new(Http::new(door));
        match &self.tls {
            Some(tls) => drop(tokio::join!(self.accept_forever(&http), tls.watch_files())),
            None => self.accept_forever(&http).await,
        }
    }

    async fn accept_forever(&self, http: &Arc<Http>) {
        let state = http.state();
        loop {
            let (stream, peer) = accept(&self.socket).await;
            match state.limiter.connection() {
                Some((counted, is_of_reserve)) if configure(&stream).is_ok() => {
                    let http = Arc::clone(http);
                    let connection = Connection { http, peer, is_of_reserve, _counted: counted };
                    let tls = self.tls.as_ref().map(Tls::acceptor);
                    state.tasks.spawn(connection.serve(stream, tls));
                }
                Some(_) => {}
                None => self.refuse(stream),
            }
        }
    }

    /// A TLS handshake would cost what the limit is there to save.
    fn refuse(&self, stream: TcpStream) {
        meters::refused("connections");
        if let Some(counted) = self.refusals.take(REFUSALS_MAX).filter(|_| self.tls.is_none()) {
            let answer = answer_refusal(stream, self.connections_max.get(), counted);
            tokio::spawn(clock::within(REFUSAL_LIMIT, answer));
        }
    }
}

async fn answer_refusal(mut stream: TcpStream, max: u32, _counted: Counted) -> io::Result<()> {
    let body = Problem::too_many_connections(max).body();
    let answer = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\nretry-after: 1\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data would reset the connection, and the answer could be lost.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
