//! The log line and the metrics of one request.

use std::{net::SocketAddr, sync::Arc};

use cerrojo::{HolderInfo, Instant, LockName, Share};

use crate::{limits::Purpose, meters, mutex::Mutex};

/// Each request that may change something has a line in the log.
const CHANGING: [&str; 9] =
    ["acquire", "hold", "renew", "downgrade", "activity", "release", "cancel", "break", "prune"];
const READING: [&str; 5] = ["lock", "locks", "waiters", "events", "info"];
/// The outcome of a short request whose wait goes on. It has no line in the log.
pub(super) const NOT_YET: &str = "waiting";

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
    /// Of a break.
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
            "renew" | "downgrade" | "release" | "cancel" | "break" => Purpose::Keeping,
            "acquire" | "hold" | "events" => Purpose::Asking,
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
