//! Grants, downgrades, releases and losses: those of this server at once, and all others from listings of the store.
//!
//! No store reports the changes of all names. So the server lists the store while somebody listens. All listeners share a listing.

mod view;

use std::{collections::HashMap, sync::Arc, time::Duration};

use cerrojo::{HolderInfo, Instant, LockName, clock};
use tokio::sync::{Notify, broadcast, watch};

pub(crate) use self::view::{Change, Event};
use self::view::{Expected, Key, View};
use crate::{
    mutex::Mutex,
    store::{Listing, Store},
};

const LISTING_PAUSE: Duration = Duration::from_secs(1);
/// How far a listener may fall behind.
const BACKLOG_MAX: usize = 8_192;

#[derive(Debug)]
pub(crate) struct Events {
    inner: Mutex<Inner>,
    sender: broadcast::Sender<Arc<Event>>,
    /// Whether the view has its first listing.
    is_ready: watch::Sender<bool>,
    wanted: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// `None` while nobody listens.
    view: Option<View>,
    expected: Expected,
}

/// A change that this server has asked the store for. A listing may see it before the answer comes.
#[derive(Debug)]
pub(crate) struct Expectation<'a> {
    events: &'a Events,
    key: Key,
    change: Change,
}

impl Events {
    pub(crate) fn new() -> Self {
        Self {
            inner: Mutex::new(Inner { view: None, expected: HashMap::new() }),
            sender: broadcast::Sender::new(BACKLOG_MAX),
            is_ready: watch::Sender::new(false),
            wanted: Notify::new(),
        }
    }

    /// The events from now on, and a signal for when no lasting change is missed any more.
    pub(crate) fn listen(&self) -> (broadcast::Receiver<Arc<Event>>, watch::Receiver<bool>) {
        let mut inner = self.inner.lock();
        if inner.view.is_none() {
            inner.view = Some(View::new(self.sender.clone()));
            self.wanted.notify_one();
        }
        (self.sender.subscribe(), self.is_ready.subscribe())
    }

    /// Notes a change before the store is asked for it. `owner` has eight digits.
    pub(crate) fn expect(&self, name: &LockName, owner: String, change: Change) -> Expectation<'_> {
        let key = (name.clone(), owner);
        self.inner.lock().expected.insert(key.clone(), Some(change));
        Expectation { events: self, key, change }
    }

    pub(crate) fn renewed(&self, name: &LockName, owner: String, ends_at: Instant) {
        if let Some(view) = &mut self.inner.lock().view {
            view.renewed(name, owner, ends_at);
        }
    }

    /// Lists the store whenever somebody listens. Never returns.
    pub(crate) async fn watch_store(&self, store: &Store) {
        loop {
            self.wanted.notified().await;
            while self.begin_listing() {
                let start = Instant::now();
                if let Ok(listing) = Listing::of_all(store).await {
                    self.end_listing(listing);
                }
                // Listings keep a large store busy for a tenth of the time at most.
                clock::sleep(LISTING_PAUSE.max(Instant::now().since(start) * 9)).await;
            }
        }
    }

    /// False: nobody listens any more.
    fn begin_listing(&self) -> bool {
        let mut inner = self.inner.lock();
        if self.sender.receiver_count() == 0 {
            inner.view = None;
            self.is_ready.send_replace(false);
        }
        inner.view.as_mut().map(View::begin_listing).is_some()
    }

    fn end_listing(&self, listing: Listing) {
        let mut inner = self.inner.lock();
        let Inner { view: Some(view), expected } = &mut *inner else { return };
        view.end_listing(listing, expected);
        self.is_ready.send_replace(true);
    }
}

impl Expectation<'_> {
    /// Reports that the store has made the change. `holder` is called only if somebody listens.
    pub(crate) fn done(self, holder: impl FnOnce() -> HolderInfo) {
        let mut inner = self.events.inner.lock();
        let Inner { view: Some(view), expected } = &mut *inner else { return };
        let is_told = expected.remove(&self.key) == Some(None);
        if !is_told {
            view.apply(self.change, holder(), expected);
        }
    }
}

impl Drop for Expectation<'_> {
    fn drop(&mut self) {
        self.events.inner.lock().expected.remove(&self.key);
    }
}
