//! Who holds which lock, as far as listeners were told. Each difference to it is an event.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use axum::body::Bytes;
use cerrojo::{HolderInfo, Instant, LockName};
use serde_json::json;
use tokio::sync::broadcast;

/// Changes under way, by lock name and short owner id. `None`: it has been told already.
pub(super) type Expected = HashMap<(LockName, String), Option<Change>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Granted,
    Released,
    /// The lock stays held.
    Broken,
    BrokenAndFreed,
    Expired,
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) name: LockName,
    /// As a server-sent event.
    pub(crate) text: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    ThisServer,
    Listing,
}

#[derive(Debug)]
struct Known {
    holder: HolderInfo,
    ends_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct View {
    sender: broadcast::Sender<Arc<Event>>,
    known: HashMap<LockName, Known>,
    /// Changed here since the listing began, which may be older.
    touched: HashSet<LockName>,
    /// The first listing is no change.
    has_listed: bool,
}

impl Known {
    fn new(holder: HolderInfo) -> Self {
        Self { ends_at: holder.ends_in.map(|ends_in| Instant::now() + ends_in), holder }
    }

    fn is(&self, other: &HolderInfo) -> bool {
        let tokens = self.holder.token.zip(other.token);
        self.holder.owner == other.owner && tokens.is_none_or(|(own, other)| own == other)
    }
}

impl View {
    pub(super) fn new(sender: broadcast::Sender<Arc<Event>>) -> Self {
        Self { sender, known: HashMap::new(), touched: HashSet::new(), has_listed: false }
    }

    /// A change that this server has made.
    pub(super) fn apply(&mut self, change: Change, holder: HolderInfo, expected: &mut Expected) {
        let name = holder.name.clone();
        self.touched.insert(name.clone());
        let own = self.known.get_mut(&name).filter(|known| known.is(&holder));
        match (change, own) {
            (Change::Granted, Some(_)) => {}
            (Change::Granted, None) => self.start(holder, Source::ThisServer, expected),
            (Change::Broken, Some(known)) => {
                if !std::mem::replace(&mut known.holder.broken, true) {
                    self.tell(change, &holder, Source::ThisServer);
                }
            }
            (_, Some(_)) => {
                if let Some(known) = self.known.remove(&name) {
                    self.tell(change, &known.holder, Source::ThisServer);
                }
            }
            (_, None) => self.tell(change, &holder, Source::ThisServer),
        }
    }

    pub(super) fn renewed(&mut self, name: &LockName, owner: &str, ends_at: Instant) {
        if let Some(known) = self.known.get_mut(name).filter(|known| known.holder.owner == owner) {
            known.ends_at = known.ends_at.max(Some(ends_at));
        }
    }

    pub(super) fn begin_listing(&mut self) {
        self.touched.clear();
    }

    /// Nothing is known of the names after `last`.
    pub(super) fn end_listing(
        &mut self,
        holders: Vec<HolderInfo>,
        last: Option<&LockName>,
        expected: &mut Expected,
    ) {
        self.known.retain(|name, _| last.is_none_or(|last| name <= last));
        let mut gone: HashSet<_> = self.known.keys().cloned().collect();
        for holder in holders {
            gone.remove(&holder.name);
            if !self.touched.contains(&holder.name) {
                self.see(holder, expected);
            }
        }
        for name in &gone - &self.touched {
            self.end(&name, expected);
        }
        self.has_listed = true;
    }

    fn see(&mut self, holder: HolderInfo, expected: &mut Expected) {
        if expected.contains_key(&(holder.name.clone(), holder.owner.clone())) && self.has_listed {
            return;
        }
        match self.known.get_mut(&holder.name).filter(|known| known.is(&holder)) {
            Some(known) => {
                let was_broken = known.holder.broken;
                let seen = Known::new(holder.clone());
                *known = Known { ends_at: seen.ends_at.or(known.ends_at), ..seen };
                if holder.broken && !was_broken {
                    self.tell(Change::Broken, &holder, Source::Listing);
                }
            }
            None if self.has_listed => self.start(holder, Source::Listing, expected),
            None => drop(self.known.insert(holder.name.clone(), Known::new(holder))),
        }
    }

    fn start(&mut self, holder: HolderInfo, source: Source, expected: &mut Expected) {
        self.end(&holder.name, expected);
        self.tell(Change::Granted, &holder, source);
        self.known.insert(holder.name.clone(), Known::new(holder));
    }

    /// The known holder is gone. Its own release may still wait for the store's answer.
    fn end(&mut self, name: &LockName, expected: &mut Expected) {
        let Some(Known { holder, ends_at }) = self.known.remove(name) else { return };
        let asked = expected.get_mut(&(name.clone(), holder.owner.clone()));
        let is_end = |change: &mut _| matches!(change, Change::Released | Change::BrokenAndFreed);
        match asked.and_then(|asked| asked.take_if(is_end)) {
            Some(change) => self.tell(change, &holder, Source::ThisServer),
            None if ends_at.is_some_and(|ends_at| ends_at <= Instant::now()) => {
                self.tell(Change::Expired, &holder, Source::Listing);
            }
            None => self.tell(Change::Released, &holder, Source::Listing),
        }
    }

    fn tell(&self, change: Change, holder: &HolderInfo, source: Source) {
        let (event, reason) = match change {
            Change::Granted => ("granted", None),
            Change::Released => ("released", None),
            Change::Broken | Change::BrokenAndFreed => ("lost", Some("broken")),
            Change::Expired => ("lost", Some("expired")),
        };
        let data = json!({
            "name": holder.name.as_str(),
            "owner": holder.owner,
            "token": holder.token.map(|token| token.to_string()),
            "host": holder.identity.host,
            "pid": holder.identity.pid,
            "label": holder.identity.label,
            "reason": reason,
            "exact": source == Source::ThisServer,
        });
        let text = format!("event: {event}\ndata: {data}\n\n").into();
        // It fails only if nobody listens.
        drop(self.sender.send(Arc::new(Event { name: holder.name.clone(), text })));
    }
}
