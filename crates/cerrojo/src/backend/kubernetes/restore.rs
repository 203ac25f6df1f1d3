//! Notices that the cluster's versions have gone back, as after a restore of its etcd. Tokens would then repeat.
//!
//! A client notices if a Lease has a lower version than it has seen of that Lease, or if its write gets a version that is not
//! above all that it has seen. It then makes no more requests, but one: it marks the Lease `cerrojo-store`. Without the mark it would
//! start again, know nothing, and grant the old tokens.

use std::{collections::HashMap, sync::Arc};

use super::{
    api::Api,
    object::{Lease, STORE},
};
use crate::{
    net::request::{Answer, Cause, RequestError},
    runtime::mutex::Mutex,
};

const MARK: &str = "cerrojo/restored";
/// The most Leases whose versions are remembered.
const REMEMBERED_MAX: usize = 10_000;

pub(super) struct Versions {
    api: Arc<Api>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    highest: u64,
    of_leases: HashMap<String, u64>,
    /// The `uid` of `cerrojo-store` when the store was opened.
    store: Option<String>,
    fall: Option<Fall>,
}

#[derive(Clone)]
struct Fall {
    /// What was seen, for people.
    text: String,
    is_marked: bool,
}

impl Versions {
    pub(super) fn new(api: Arc<Api>) -> Self {
        Self { api, state: Mutex::default() }
    }

    /// The least version that a read of this Lease may show, if it is sent from now on.
    pub(super) async fn before_read(&self, name: &str) -> Answer<u64> {
        self.stop_after_a_fall().await?;
        Ok(self.state.lock().of_leases.get(name).copied().unwrap_or(0))
    }

    /// The least version that a write may get, if it is sent from now on.
    pub(super) async fn before_write(&self) -> Answer<u64> {
        self.stop_after_a_fall().await?;
        Ok(self.state.lock().highest + 1)
    }

    /// Fails if the answer to a request has less than the `least` version, or has the mark.
    pub(super) async fn check(&self, lease: &Lease, least: u64) -> Answer<()> {
        let version = self.note(lease)?;
        let fall = match lease.annotation(MARK).filter(|_| lease.name() == STORE) {
            Some(text) => Some(Fall { text: text.escape_debug().to_string(), is_marked: true }),
            None => (version < least)
                .then(|| Fall { text: format!("from {least} to {version}"), is_marked: false }),
        };
        if let Some(fall) = fall {
            self.state.lock().fall.get_or_insert(fall);
        }
        self.stop_after_a_fall().await
    }

    /// Remembers the version of a Lease, and returns it.
    pub(super) fn note(&self, lease: &Lease) -> Answer<u64> {
        let (version, mut state) = (lease.version()?, self.state.lock());
        if state.of_leases.len() >= REMEMBERED_MAX {
            let mut versions: Vec<u64> = state.of_leases.values().copied().collect();
            let median = *versions.select_nth_unstable(REMEMBERED_MAX / 2).1;
            state.of_leases.retain(|_, version| *version > median);
        }
        state.highest = state.highest.max(version);
        let known = state.of_leases.entry(lease.name().to_owned()).or_default();
        *known = version.max(*known);
        if lease.name() == STORE {
            state.store.get_or_insert_with(|| lease.preconditions().0.to_owned());
        }
        Ok(version)
    }

    async fn stop_after_a_fall(&self) -> Answer<()> {
        let Some(fall) = self.state.lock().fall.clone() else { return Ok(()) };
        // After a failure, the next call tries again.
        if !fall.is_marked && self.mark(&fall.text).await.is_ok() {
            self.state.lock().fall = Some(Fall { is_marked: true, ..fall.clone() });
        }
        let text = format!(
            "the cluster's versions have gone back {}, as after a restore of its etcd, so tokens would repeat. Stop all clients, \
             run `kubectl -n {} delete lease {STORE}`, start them again, and let each fence adopt the new store",
            fall.text, self.api.namespace
        );
        Err(RequestError::new(Cause::Corrupt, text))
    }

    /// A store that has been made anew since stays as it is.
    async fn mark(&self, text: &str) -> Answer<()> {
        let ours = self.state.lock().store.clone();
        let is_due = |lease: &Lease| {
            Some(lease.preconditions().0) == ours.as_deref() && lease.annotation(MARK).is_none()
        };
        let Some(mut store) = self.api.get(STORE).await?.0.filter(is_due) else { return Ok(()) };
        store.annotate(MARK, text);
        self.api.write(&store).await.map(drop)
    }
}
