//! The probes of `cerrojo lead`: whether this candidate leads, or stands by and reaches its store.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use axum::{Router, extract::State, http::StatusCode, routing::get};
use cerrojo::{AnyLocker, Instant, JointSignal, LockName, Result, clock};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
};

use crate::{
    mutex::Mutex,
    socket::{accept, bind_for},
};

/// Further connections wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 64;
/// How long one connection may last.
const CONNECTION_LIMIT: Duration = Duration::from_secs(5);
/// For how long the store's answer serves all probes.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// How long a probe waits for the store, before it goes by the last answer. Kubernetes gives a probe one second.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// Answers the probes of one candidate by HTTP, without credentials. Clones share it.
///
/// | Path | 200, and otherwise 503 |
/// |---|---|
/// | `/leader` | while it leads under a valid lease |
/// | `/standby` | while it does not lead, and the store answers |
/// | `/readyz` | in both cases |
/// | `/healthz` | always |
#[derive(Clone, Debug)]
pub struct Probes(Arc<Candidate>);

#[derive(Debug)]
struct Candidate {
    name: LockName,
    address: SocketAddr,
    store: Mutex<Option<AnyLocker>>,
    term: Mutex<Option<JointSignal>>,
    check: watch::Sender<Check>,
}

/// What is known of the store.
#[derive(Clone, Copy, Debug, Default)]
struct Check {
    is_up: bool,
    answered_at: Option<Instant>,
    is_under_way: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Standby,
    Cut,
}

impl Probes {
    /// Listens on `address`, in a task that lasts as long as the Tokio runtime. The candidate has no store yet.
    ///
    /// # Errors
    ///
    /// [`Invalid`](cerrojo::ErrorKind::Invalid) for an address that cannot be bound.
    pub fn start(address: SocketAddr, name: LockName) -> Result<Self> {
        let (socket, address) = bind_for("--probes", address)?;
        let (store, term, check) = Default::default();
        let probes = Self(Arc::new(Candidate { name, address, store, term, check }));
        tokio::spawn(serve(socket, probes.router()));
        Ok(probes)
    }

    /// Where it listens, such as `http://127.0.0.1:7422`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.0.address)
    }

    /// The store, once it is open.
    pub fn set_store(&self, store: &AnyLocker) {
        *self.0.store.lock() = Some(store.clone());
    }

    /// The lease of a term that begins, or `None` at its end.
    pub fn set_term(&self, term: Option<JointSignal>) {
        *self.0.term.lock() = term;
    }

    fn router(&self) -> Router {
        let probe = |wanted: &'static [Role]| {
            get(move |State(probes): State<Self>| async move { probes.answer(wanted).await })
        };
        Router::new()
            .route("/leader", probe(&[Role::Leader]))
            .route("/standby", probe(&[Role::Standby]))
            .route("/readyz", probe(&[Role::Leader, Role::Standby]))
            .route("/healthz", get(async || "ok\n"))
            .fallback(async || {
                (StatusCode::NOT_FOUND, "the probes are /leader, /standby, /readyz and /healthz\n")
            })
            .with_state(self.clone())
    }

    async fn answer(&self, wanted: &[Role]) -> (StatusCode, &'static str) {
        let role = match self.leads() {
            true => Role::Leader,
            false if self.reaches_store().await => Role::Standby,
            false => Role::Cut,
        };
        let text = match role {
            Role::Leader => "leads\n",
            Role::Standby => "stands by\n",
            Role::Cut => "does not reach the store\n",
        };
        (
            if wanted.contains(&role) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE },
            text,
        )
    }

    fn leads(&self) -> bool {
        self.0.term.lock().as_ref().is_some_and(|term| term.valid_until().is_some())
    }

    /// The store gets one question at a time, and one a second at most.
    async fn reaches_store(&self) -> bool {
        let Some(store) = self.0.store.lock().clone() else { return false };
        let begins = self.0.check.send_if_modified(|check| {
            let is_fresh = check.answered_at.is_some_and(|at| Instant::now().since(at) < FRESH_FOR);
            !is_fresh && !std::mem::replace(&mut check.is_under_way, true)
        });
        if begins {
            let candidate = Arc::clone(&self.0);
            tokio::spawn(async move {
                let is_up = store.holder(&candidate.name).await.is_ok();
                candidate.check.send_replace(Check {
                    is_up,
                    answered_at: Some(Instant::now()),
                    is_under_way: false,
                });
            });
        }
        let mut check = self.0.check.subscribe();
        drop(clock::within(ANSWER_LIMIT, check.wait_for(|check| !check.is_under_way)).await);
        check.borrow().is_up
    }
}

async fn serve(socket: TcpListener, router: Router) -> Infallible {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = Arc::clone(&places).acquire_owned().await;
        let (stream, service) = (accept(&socket).await.0, TowerToHyperService::new(router.clone()));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).keep_alive(false);
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move { (clock::within(CONNECTION_LIMIT, connection).await, place) });
    }
}
