//! One watch that tells all waiters of a client when their Leases change. A watch for each name would meet the server's limit of
//! streams on one connection.
//!
//! The first waiter starts it, and it ends some seconds after the last. Each request begins with the state of all
//! Leases that are awaited. Nothing rests on it: while it is broken or behind, waiters read their Leases each second.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use serde::Deserialize;
use tokio::{
    runtime::{self, Handle},
    sync::watch::{Receiver, Sender},
};

use super::{api::Api, object::Lease};
use crate::{
    clock::{self, Instant},
    net::request::{Answer, Cause, RequestError},
    runtime::{
        backoff::{Backoff, Pauses},
        mutex::Mutex,
        process::spawn_confined,
        rng,
    },
    spi::CALL_LIMIT,
};

/// The server ends a watch after half of this time to all of it.
const LENGTH_MAX: Duration = Duration::from_secs(600);
/// A watch that ends sooner has failed.
const LENGTH_MIN: Duration = Duration::from_secs(10);
const AFTER_FAILURE: Pauses = Pauses::millis(100, 5_000);
const AFTER_REFUSAL: Duration = Duration::from_secs(60);
/// A waiter's pause without a watch. It is well below the time in which a waiter has to answer.
const POLL: Duration = Duration::from_millis(1_200);
/// The watch stays for this long without a waiter, and up to twice as long.
const LINGER: Duration = Duration::from_secs(15);

/// A task runs only as long as its runtime does, so each runtime has its own watch.
pub(super) struct Watches {
    api: Arc<Api>,
    selector: String,
    /// Each belongs to its task and its waiters.
    all: Mutex<HashMap<runtime::Id, Weak<Watch>>>,
}

struct Watch {
    /// The last event of each Lease. It may come before its waiter listens.
    leases: Mutex<HashMap<String, Sender<Event>>>,
    is_broken: Sender<bool>,
    used_at: Mutex<Instant>,
}

#[derive(Clone, Default)]
struct Event {
    version: u64,
    /// `None`: the Lease is deleted, or has lost the label. That event has the old contents with the new version.
    lease: Option<Arc<Lease>>,
}

#[derive(Deserialize)]
struct Line {
    #[serde(rename = "type")]
    kind: String,
    object: Lease,
}

impl Watches {
    pub(super) fn new(api: Arc<Api>, selector: String) -> Self {
        Self { api, selector, all: Mutex::default() }
    }

    /// Waits for a later version than `seen`. `None`: only a read can tell.
    pub(super) async fn next(&self, seen: &Lease) -> Option<Arc<Lease>> {
        let (Ok(version), Some(watch)) = (seen.version(), self.of_this_runtime()) else {
            return std::future::pending().await;
        };
        let (mut events, mut is_broken) = (watch.listen(seen.name()), watch.is_broken.subscribe());
        // A watch that works delivers each version of a Lease with waiters, so also the one that was seen.
        let mut delivered = events.clone();
        let event =
            async { events.wait_for(|event| event.version > version).await.ok()?.lease.clone() };
        let poll = async {
            let pause = rng::jitter(POLL);
            let has_caught_up =
                async { delivered.wait_for(|it| it.version >= version).await.is_ok() };
            if clock::within(pause, has_caught_up).await.is_ok() {
                drop(is_broken.wait_for(|is_broken| *is_broken).await);
                clock::sleep(pause).await;
            }
        };
        tokio::select! {
            lease = event => lease,
            () = poll => None,
        }
    }

    fn of_this_runtime(&self) -> Option<Arc<Watch>> {
        let (runtime, mut all) = (Handle::try_current().ok()?.id(), self.all.lock());
        all.retain(|_, watch| watch.strong_count() > 0);
        if let Some(watch) = all.get(&runtime).and_then(Weak::upgrade) {
            return Some(watch);
        }
        let used_at = Mutex::new(Instant::now());
        let watch =
            Arc::new(Watch { leases: Mutex::default(), is_broken: Sender::new(false), used_at });
        all.insert(runtime, Arc::downgrade(&watch));
        drop(all);
        spawn_confined(run(Arc::clone(&watch), Arc::clone(&self.api), self.selector.clone()));
        Some(watch)
    }
}

async fn run(watch: Arc<Watch>, api: Arc<Api>, selector: String) {
    let is_unused = async {
        while Arc::strong_count(&watch) > 1 || Instant::now().since(*watch.used_at.lock()) < LINGER
        {
            clock::sleep(LINGER).await;
            watch.forget(|event| event.lease.is_none());
        }
    };
    tokio::select! {
        () = is_unused => {}
        () = watch.keep_open(&api, &selector) => {}
    }
    // For a waiter that has come at this moment.
    watch.is_broken.send_replace(true);
}

impl Watch {
    fn listen(&self, name: &str) -> Receiver<Event> {
        *self.used_at.lock() = Instant::now();
        self.leases.lock().entry(name.to_owned()).or_default().subscribe()
    }

    /// Forgets those of these events for which nobody listens.
    fn forget(&self, is_meant: impl Fn(&Event) -> bool) {
        self.leases
            .lock()
            .retain(|_, sender| sender.receiver_count() > 0 || !is_meant(&sender.borrow()));
    }

    async fn keep_open(&self, api: &Api, selector: &str) {
        let (mut backoff, mut has_warned) = (Backoff::default(), false);
        loop {
            let start = Instant::now();
            let ended = self.follow(api, selector).await;
            if Instant::now().since(start) >= LENGTH_MIN {
                backoff = Backoff::default();
                if ended.is_ok() {
                    continue;
                }
            }
            self.is_broken.send_replace(true);
            let mut pause = backoff.next(AFTER_FAILURE);
            if let Err(error) = ended {
                let is_refused = error.cause == Cause::Invalid;
                match is_refused && !std::mem::replace(&mut has_warned, true) {
                    true => {
                        tell!(warn, %error, "Leases cannot be watched, so waiters poll each second");
                    }
                    false => tell!(debug, %error, "the watch has failed"),
                }
                pause = if is_refused { AFTER_REFUSAL } else { pause.max(error.retry_after) };
            }
            clock::sleep(pause).await;
        }
    }

    /// Passes on the events of one request, until the server ends it.
    async fn follow(&self, api: &Api, selector: &str) -> Answer<()> {
        let silent = |_| RequestError::new(Cause::NoAnswer, "the API server does not answer");
        let length = rng::jitter(LENGTH_MAX);
        let mut lines =
            clock::within(CALL_LIMIT, api.watch(selector, length)).await.map_err(silent)??;
        let end = Instant::now() + length + CALL_LIMIT;
        self.forget(|_| true);
        self.is_broken.send_replace(false);
        while let Some(line) = clock::until(end, lines.next()).await.map_err(silent)?? {
            // The object of an `ERROR` is no Lease.
            let Line { kind, object } = serde_json::from_slice(&line).map_err(|_| {
                RequestError::new(
                    Cause::NoAnswer,
                    "the API server has ended the watch with an error",
                )
            })?;
            let (name, version) = (object.name().to_owned(), object.version()?);
            let lease = matches!(kind.as_str(), "ADDED" | "MODIFIED").then(|| Arc::new(object));
            self.leases.lock().entry(name).or_default().send_replace(Event { version, lease });
        }
        Ok(())
    }
}
