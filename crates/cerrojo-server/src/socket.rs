//! TCP sockets, for the lock server and the proxy.

use std::{io, net::SocketAddr, time::Duration};

use cerrojo::{Result, clock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
};

use crate::settings::invalid;

const BACKLOG: u32 = 4_096;
/// A connection ends when the other machine has not answered for so long. A hold promises less than this.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Listens on the address of `--listen`. Also returns the address, with the port that was chosen.
pub(crate) fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    bind_for("--listen", address)
}

/// Listens on an address that the user has given with `option`, which an error names.
pub(crate) fn bind_for(option: &str, address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    listen(address).map_err(|error| {
        invalid(format!("cannot listen on {address}: {error}; choose another with {option}"))
    })
}

/// Tries until it has a connection.
pub(crate) async fn accept(socket: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match socket.accept().await {
            Ok(accepted) => return accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                clock::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let address = socket.local_addr()?;
    Ok((socket.listen(BACKLOG)?, address))
}

/// Lets the kernel detect a dead machine, and a client that does not read.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    let (socket, third) = (SockRef::from(stream), SILENCE_MAX / 3);
    socket.set_tcp_nodelay(true)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(third).with_interval(third))
}

/// Raises the limit of open files as far as possible, and returns the limit that applies.
pub(crate) fn raise_open_files() -> u32 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let files = if is_raised { maximum } else { current };
    files.and_then(|files| u32::try_from(files).ok()).unwrap_or(u32::MAX)
}
