//! The log line and the metrics of one request.

use std::{net::SocketAddr, sync::Arc};

use cerrojo::{Instant, LockName, Share};

use crate::{limits::Purpose, meters, mutex::Mutex};

/// Each request that may change something has a line in the log.
const CHANGING: [&str; 9] =
    ["acquire", "hold", "renew", "downgrade", "activity", "release", "cancel", "break", "prune"];
const READING: [&str; 5] = ["lock", "locks", "waiters", "events", "info"];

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
            "renew" | "downgrade" | "release" | "cancel" => Purpose::Keeping,
            _ => Purpose::Other,
        }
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

    pub(super) fn answered(&self, outcome: &'static str) {
        meters::answered(self.request, outcome, Instant::now().since(self.received));
        if CHANGING.contains(&self.request) {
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
            outcome,
            elapsed_ms = (elapsed.as_secs_f64() * 1e6).round() / 1e3,
        );
    }
}
