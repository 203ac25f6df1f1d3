//! The other end of a connection, and how long the connection may stay unused.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use cerrojo::Instant;

use crate::mutex::Mutex;

/// Longer than the 60 s after which most load balancers close a connection themselves.
const IDLE_MAX: Duration = Duration::from_secs(75);

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) socket: SocketAddr,
    /// The IP address.
    pub(crate) address: Arc<str>,
    /// The names of its verified certificate.
    pub(crate) certificate: Arc<[String]>,
    /// Whether the connection came when few were left. It is then closed after one request, which must be short.
    pub(crate) is_of_reserve: bool,
    activity: Mutex<Activity>,
}

#[derive(Debug)]
struct Activity {
    open: usize,
    closes_at: Instant,
}

/// A request with valid credentials. Only such a request keeps its connection open.
#[derive(Debug)]
pub(crate) struct OpenRequest(Arc<Peer>);

impl Peer {
    pub(crate) fn new(
        socket: SocketAddr,
        certificate: Vec<String>,
        closes_at: Instant,
        is_of_reserve: bool,
    ) -> Self {
        Self {
            socket,
            address: socket.ip().to_canonical().to_string().into(),
            certificate: certificate.into(),
            is_of_reserve,
            activity: Mutex::new(Activity { open: 0, closes_at }),
        }
    }

    pub(crate) fn open_request(self: &Arc<Self>) -> OpenRequest {
        self.activity.lock().open += 1;
        OpenRequest(Arc::clone(self))
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.activity.lock().open > 0
    }

    /// Ready when the connection has been unused for too long.
    pub(crate) async fn unused(&self) {
        loop {
            let left = match &*self.activity.lock() {
                Activity { open: 0, closes_at } => closes_at.remaining(),
                _ => IDLE_MAX,
            };
            if left.is_zero() {
                return;
            }
            #[expect(
                clippy::disallowed_methods,
                reason = "no lease depends on it, and clock::sleep would wake each connection each second"
            )]
            tokio::time::sleep(left).await;
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut activity = self.0.activity.lock();
        *activity = Activity { open: activity.open - 1, closes_at: Instant::now() + IDLE_MAX };
    }
}
