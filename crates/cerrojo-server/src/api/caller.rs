//! What a handler knows of its request: the client, its room under the limits, and the facts for the log and the metrics.

use std::{net::SocketAddr, ops::Deref, sync::Arc};

use axum::{extract::FromRequestParts, http::request::Parts};
use cerrojo::{HolderInfo, Identity, Instant, LockName, OwnerId, Share};
use tokio_util::sync::CancellationToken;

use crate::{
    access::{Client, Credentials, Right},
    limits::{Counted, LockRoom, Purpose, Usage},
    meters,
    mutex::Mutex,
    peer::OpenRequest,
    protocol::{Kind, Problem, values},
    state::State,
};

/// Each request that may change something has a line in the log.
pub(super) const CHANGING: [&str; 13] = [
    "acquire",
    "hold",
    "renew",
    "downgrade",
    "activity",
    "release",
    "cancel",
    "break",
    "prune",
    "once",
    "start",
    "finish",
    "forget",
];
const READING: [&str; 7] = ["lock", "locks", "waiters", "events", "info", "job", "jobs"];
/// The outcome of a short request whose wait goes on. It has no line in the log.
pub(super) const NOT_YET: &str = "waiting";

/// A request that was admitted. It counts as open while a clone of it lives.
#[derive(Clone, Debug)]
pub(super) struct Caller(Arc<Admitted>);

#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) state: Arc<State>,
    pub(super) client: Arc<Client>,
    pub(super) credentials: Credentials,
    pub(super) address: Arc<str>,
    pub(super) usage: Arc<Usage>,
    pub(super) report: Arc<Report>,
    /// Whether its connection may stay open for long.
    pub(super) may_last: bool,
    pub(super) _counted: (OpenRequest, Counted),
}

impl Caller {
    /// The name of a lock on which the client has this right.
    pub(super) fn lock(&self, right: Right, text: &str) -> Result<LockName, Problem> {
        let name = values::name("name", text)?;
        self.report.set_lock(&name);
        self.client.check(right, &name)?;
        Ok(name)
    }

    /// How other clients see this one.
    pub(super) fn identity(
        &self,
        host: Option<String>,
        pid: Option<&serde_json::Number>,
        label: Option<String>,
    ) -> Result<Identity, Problem> {
        Ok(Identity {
            host: values::shown("host", host)?.or_else(|| Some(self.address.to_string())),
            pid: values::count("pid", pid)?,
            label: values::shown("label", label)?,
        })
    }

    /// Refuses a request for something new that would use a reserve.
    pub(super) fn check_room(&self, is_waiting: bool) -> Result<(), Problem> {
        let limiter = &self.state.limiter;
        if self.lasts(is_waiting) && (!self.may_last || limiter.do_requests_use_reserve()) {
            return Err(limiter.too_few_connections().into());
        }
        Ok(limiter.check_requests()?)
    }

    /// Refuses a wait or hold that would use the last half of the reserved connections. A holder can still renew.
    pub(super) fn check_room_to_go_on(&self, is_waiting: bool) -> Result<(), Problem> {
        let limiter = &self.state.limiter;
        match self.lasts(is_waiting) && !self.may_last && limiter.is_half_of_reserve_used() {
            true => Err(limiter.too_few_connections().into()),
            false => Ok(()),
        }
    }

    fn lasts(&self, is_waiting: bool) -> bool {
        is_waiting || self.report.is_hold()
    }

    /// Runs the work to its end, even if the client goes: a change in the store may need several steps.
    pub(super) async fn finish<T, F>(&self, work: impl FnOnce(Self) -> F) -> Result<T, Problem>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Problem>> + Send + 'static,
    {
        self.state.tasks.spawn(work(self.clone())).await.unwrap_or_else(|_| Err(failed()))
    }

    /// Counts a lock as this client's until `ends_at`. See [`Grants::note`](crate::grants::Grants::note).
    pub(super) fn note(
        &self,
        lease: (&LockName, OwnerId),
        ends_at: Instant,
        room: Option<LockRoom>,
    ) -> CancellationToken {
        let room = || room.or_else(|| self.state.limiter.lock(&self.usage).ok());
        self.state.grants.note(lease, ends_at, room)
    }
}

/// The error for a task that ended without a result.
pub(super) fn failed() -> Problem {
    Problem::new(Kind::Indeterminate, "the server failed during the request")
}

impl From<Admitted> for Caller {
    fn from(admitted: Admitted) -> Self {
        Self(Arc::new(admitted))
    }
}

impl Deref for Caller {
    type Target = Admitted;

    fn deref(&self) -> &Admitted {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Problem> {
        head.extensions.remove::<Option<Self>>().flatten().ok_or_else(failed)
    }
}

/// The log line and the metrics of one request.
#[derive(Debug)]
pub(super) struct Report {
    request: &'static str,
    peer: SocketAddr,
    pub(super) received: Instant,
    facts: Mutex<Facts>,
}

#[derive(Debug, Default)]
struct Facts {
    client: Option<Arc<str>>,
    lock: Option<LockName>,
    owner: Option<String>,
    share: Share,
    token: Option<u64>,
    /// The outcome of a request without an error, unless it is `ok`.
    success: Option<&'static str>,
    /// Only a break has this field and the next two.
    now: Option<bool>,
    holders: Option<String>,
    waiter: Option<String>,
}

impl Report {
    /// `None` for a path that needs no credentials.
    pub(super) fn new(path: &str, peer: SocketAddr) -> Option<Self> {
        let word = path.strip_prefix("/v1/");
        let request = CHANGING.into_iter().chain(READING).find(|request| Some(*request) == word);
        let request = request.or((path == "/metrics").then_some("other"))?;
        Some(Self { request, peer, received: Instant::now(), facts: Mutex::default() })
    }

    pub(super) fn purpose(&self) -> Purpose {
        match self.request {
            "renew" | "downgrade" | "release" | "cancel" | "break" | "start" | "finish" => {
                Purpose::Keeping
            }
            "acquire" | "hold" | "once" | "events" => Purpose::Asking,
            _ => Purpose::Looking,
        }
    }

    pub(super) fn is_hold(&self) -> bool {
        self.request == "hold"
    }

    pub(super) fn set_client(&self, client: &Arc<str>) {
        self.facts.lock().client = Some(Arc::clone(client));
    }

    pub(super) fn set_lock(&self, lock: &LockName) {
        self.facts.lock().lock = Some(lock.clone());
    }

    /// `owner` has eight digits.
    pub(super) fn set_holder(&self, owner: String, token: Option<u64>) {
        let mut facts = self.facts.lock();
        (facts.owner, facts.token) = (Some(owner), token);
    }

    pub(super) fn set_share(&self, share: Share) {
        self.facts.lock().share = share;
    }

    pub(super) fn set_success(&self, outcome: &'static str) {
        self.facts.lock().success = Some(outcome);
    }

    pub(super) fn success(&self) -> &'static str {
        self.facts.lock().success.unwrap_or("ok")
    }

    pub(super) fn set_break(&self, is_now: bool) {
        self.facts.lock().now = Some(is_now);
    }

    /// Adds to the holders that a break has hit. `owner`, `share` and `token` are those of the first.
    pub(super) fn add_broken(&self, holder: &HolderInfo) {
        let mut facts = self.facts.lock();
        if let Some(holders) = &mut facts.holders {
            holders.extend([",", &holder.owner]);
            return;
        }
        (facts.holders, facts.owner) = (Some(holder.owner.clone()), Some(holder.owner.clone()));
        (facts.share, facts.token) = (holder.share, holder.token);
    }

    pub(super) fn set_waiter(&self, id: String) {
        self.facts.lock().waiter = Some(id);
    }

    pub(super) fn answered(&self, outcome: &'static str) {
        meters::answered(self.request, outcome, Instant::now().since(self.received));
        if CHANGING.contains(&self.request) && outcome != NOT_YET {
            self.log(self.request, outcome);
        }
    }

    pub(super) fn log(&self, request: &str, outcome: &str) {
        let facts = self.facts.lock();
        let elapsed = Instant::now().since(self.received);
        tracing::info!(
            request,
            client = facts.client.as_deref(),
            peer = %self.peer,
            lock = facts.lock.as_ref().map(LockName::as_str),
            owner = facts.owner,
            share = (!facts.share.is_exclusive()).then(|| facts.share.to_string()),
            token = facts.token.map(|token| token.to_string()),
            now = facts.now,
            holders = facts.holders,
            waiter = facts.waiter,
            outcome,
            elapsed_ms = (elapsed.as_secs_f64() * 1e6).round() / 1e3,
        );
    }
}
