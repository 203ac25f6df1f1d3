//! Starts the proxy, and stops it so that no resource stays closed.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use cerrojo::{
    Result, clock,
    fence::http::{FenceLayer, Fenced},
};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower_layer::Layer;

use super::{connection, forward::Forward, target::Target};
use crate::net::socket::{accept, bind, configure, raise_open_files};

/// Further connections wait in the kernel's queue.
const CONNECTIONS_MAX: u32 = 4_096;
/// A request has two connections, and two files of its fence open.
const FILES_PER_CONNECTION: u32 = 5;
/// How long clients get to fetch their answers when the proxy stops.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// What a [`Proxy`] is made of.
#[derive(Clone, Debug)]
pub struct ProxySettings {
    /// The address to listen on, for HTTP/1.1 without TLS.
    pub listen: SocketAddr,
    /// The service.
    pub to: Target,
    /// The fence, with its state and its limits.
    pub fence: FenceLayer,
}

/// A proxy that has its address.
pub struct Proxy {
    socket: TcpListener,
    address: SocketAddr,
    fence: FenceLayer,
    service: Fenced<Forward>,
}

/// The clients' connections.
#[derive(Default)]
struct Clients {
    tasks: TaskTracker,
    /// Those that have no answer yet, also before their turn.
    requests: TaskTracker,
    stopping: CancellationToken,
    cut: CancellationToken,
}

impl Proxy {
    /// Binds the address, and does not connect to the service yet. Needs a Tokio runtime.
    ///
    /// # Errors
    ///
    /// [`Invalid`](cerrojo::ErrorKind::Invalid) for an address that cannot be bound, and for `https` without trusted certificates.
    pub fn start(ProxySettings { listen, to, fence }: ProxySettings) -> Result<Self> {
        let service = fence.layer(Forward::new(to)?);
        let (socket, address) = bind(listen)?;
        Ok(Self { socket, address, fence, service })
    }

    /// Where it listens, such as `http://127.0.0.1:7421`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Serves until `stop` is ready. Then it waits, without a limit, for the answers that the service owes.
    /// Raises the process's limit of open files.
    ///
    /// # Cancel safety
    ///
    /// If the runtime ends before these answers have come, their resources stay closed.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let clients = Clients::default();
        tokio::select! {
            () = self.accept_forever(&clients) => {}
            () = stop => {}
        }
        drop(self.socket);
        tracing::info!("stopping when the service has answered all open requests");
        clients.stopping.cancel();
        clients.tasks.close();
        clients.requests.close();
        clients.requests.wait().await;
        let _ = clock::within(CLOSE_LIMIT, clients.tasks.wait()).await;
        clients.cut.cancel();
        clients.tasks.wait().await;
        self.fence.idle().await;
    }

    async fn accept_forever(&self, clients: &Clients) {
        let count = (raise_open_files() / FILES_PER_CONNECTION).clamp(1, CONNECTIONS_MAX);
        let places = Arc::new(Semaphore::new(usize::try_from(count).unwrap_or(1)));
        while let Ok(place) = Arc::clone(&places).acquire_owned().await {
            let accepted = accept(&self.socket).await;
            if configure(&accepted.0).is_ok() {
                let served = connection::serve(
                    accepted,
                    self.service.clone(),
                    clients.stopping.clone(),
                    clients.requests.clone(),
                );
                let served = clients.cut.clone().run_until_cancelled_owned(served);
                clients.tasks.spawn(async move { (served.await, place) });
            }
        }
    }
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}
