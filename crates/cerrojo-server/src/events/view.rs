//! Who holds which lock, as far as listeners were told. Each change of this view is an event.
//!
//! A listing may be older than a change that this server made meanwhile. The listing is then ignored for that holder, and for
//! the holders that it excludes. It still counts for other readers, or a busy lock would hide their changes.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use axum::body::Bytes;
use cerrojo::{
    HolderInfo, Instant, LockName, Share,
    spi::{Admission, Load},
};
use serde_json::json;
use tokio::sync::broadcast;

use crate::store::Listing;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Granted,
    Downgraded,
    Released,
    /// The holder stays for now.
    Broken,
    BrokenAndFreed,
    Expired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    ThisServer,
    Listing,
}

/// What a listener is sent.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) name: LockName,
    /// As a server-sent event.
    pub(crate) text: Bytes,
}

impl Change {
    fn frees(self) -> bool {
        matches!(self, Self::Released | Self::BrokenAndFreed | Self::Expired)
    }
}

impl Event {
    /// `share` is the holder's, if it is known.
    fn new(change: Change, holder: &HolderInfo, share: Option<Share>, source: Source) -> Self {
        let (event, reason) = match change {
            Change::Granted => ("granted", None),
            Change::Downgraded => ("downgraded", None),
            Change::Released => ("released", None),
            Change::Broken | Change::BrokenAndFreed => ("lost", Some("broken")),
            Change::Expired => ("lost", Some("expired")),
        };
        let data = json!({
            "name": holder.name.as_str(),
            "owner": holder.owner,
            "share": share.map(|share| share.to_string()),
            "token": holder.token.map(|token| token.to_string()),
            "host": holder.identity.host,
            "pid": holder.identity.pid,
            "label": holder.identity.label,
            "reason": reason,
            "exact": source == Source::ThisServer,
        });
        Self { name: holder.name.clone(), text: format!("event: {event}\ndata: {data}\n\n").into() }
    }
}

/// A lock name, and the short owner id of one of its holders.
pub(super) type Key = (LockName, String);

/// The changes that this server has asked the store for. `None`: the event has been sent already.
pub(super) type Expected = HashMap<Key, Option<Change>>;

#[derive(Debug)]
struct Known {
    holder: HolderInfo,
    ends_at: Option<Instant>,
}

/// The holders of one lock that have changed here.
#[derive(Debug)]
struct Touched {
    /// Exclusive if their shares do not go together.
    share: Share,
    owners: HashSet<String>,
}

#[derive(Debug)]
pub(super) struct View {
    sender: broadcast::Sender<Arc<Event>>,
    known: BTreeMap<Key, Known>,
    /// The holders that this server has changed since the listing began. The listing may not show these changes.
    touched: HashMap<LockName, Touched>,
    listing_began: Instant,
    /// Whether the first listing has ended. That listing causes no events.
    has_listed: bool,
}

fn key(holder: &HolderInfo) -> Key {
    (holder.name.clone(), holder.owner.clone())
}

/// Whether a name can have holders with both shares.
fn go_together(one: Share, other: Share) -> bool {
    match (one, other) {
        (Share::Permits(one), Share::Permits(other)) => one.total() == other.total(),
        both => both == (Share::Shared, Share::Shared),
    }
}

impl Known {
    /// `asked_at` is no later than the store's answer. An end that is counted too late would make an expiry a release.
    fn new(holder: HolderInfo, asked_at: Instant) -> Self {
        Self { ends_at: holder.ends_in.map(|ends_in| asked_at + ends_in), holder }
    }

    fn is(&self, other: &HolderInfo) -> bool {
        self.holder.token.zip(other.token).is_none_or(|(own, other)| own == other)
    }
}

impl View {
    pub(super) fn new(sender: broadcast::Sender<Arc<Event>>) -> Self {
        let (known, touched) = Default::default();
        Self { sender, known, touched, listing_began: Instant::now(), has_listed: false }
    }

    /// A change that this server has made. Of a release or a downgrade, `holder` has only the name and the owner.
    pub(super) fn apply(&mut self, change: Change, holder: HolderInfo, expected: &mut Expected) {
        let (key, source) = (key(&holder), Source::ThisServer);
        let own = self.known.get_mut(&key).filter(|known| known.is(&holder));
        let share = own.as_ref().map_or(holder.share, |known| known.holder.share);
        match (change, own) {
            (Change::Granted, Some(_)) | (Change::Downgraded, None) => {}
            (Change::Granted, None) => self.start(holder, source, expected),
            (Change::Downgraded, Some(_)) => self.downgrade(&key, source),
            (Change::Broken, Some(known)) => {
                if !std::mem::replace(&mut known.holder.broken, true) {
                    self.tell(change, &holder, source);
                }
            }
            (_, Some(_)) => {
                if let Some(known) = self.known.remove(&key) {
                    self.tell(change, &known.holder, source);
                }
            }
            (Change::Released, None) => self.send(Event::new(change, &holder, None, source)),
            (_, None) => self.tell(change, &holder, source),
        }
        self.touch(key, share);
    }

    pub(super) fn renewed(&mut self, name: &LockName, owner: String, ends_at: Instant) {
        if let Some(known) = self.known.get_mut(&(name.clone(), owner)) {
            known.ends_at = known.ends_at.max(Some(ends_at));
        }
    }

    pub(super) fn begin_listing(&mut self) {
        self.touched.clear();
        self.listing_began = Instant::now();
    }

    /// Ends come before grants, so that a listener never counts more permits than there are.
    pub(super) fn end_listing(&mut self, listing: Listing, expected: &mut Expected) {
        self.known.retain(|(name, _), _| listing.covers(name));
        let listed: HashSet<_> = listing.holders.iter().map(|it| (&it.name, &it.owner)).collect();
        let gone = self.known.keys().filter(|(name, owner)| {
            let is_touched = self.touched.get(name).is_some_and(|it| it.owners.contains(owner));
            !is_touched && !listed.contains(&(name, owner))
        });
        for key in gone.cloned().collect::<Vec<_>>() {
            self.end(&key, expected);
        }
        let mut holders = listing.holders;
        holders.retain(|holder| !self.is_newer_than_listing(holder));
        holders.into_iter().for_each(|holder| self.see(holder, expected));
        self.has_listed = true;
    }

    fn touch(&mut self, (name, owner): Key, share: Share) {
        let touched = self.touched.entry(name).or_insert(Touched { share, owners: HashSet::new() });
        touched.owners.insert(owner);
        if !go_together(touched.share, share) {
            touched.share = Share::Exclusive;
        }
    }

    /// Whether this server has changed the holder, or one that excludes it. Busy readers hide no change of the other readers.
    fn is_newer_than_listing(&self, holder: &HolderInfo) -> bool {
        self.touched.get(&holder.name).is_some_and(|touched| {
            !go_together(touched.share, holder.share) || touched.owners.contains(&holder.owner)
        })
    }

    fn see(&mut self, holder: HolderInfo, expected: &mut Expected) {
        let key = key(&holder);
        if expected.contains_key(&key) && self.has_listed {
            return;
        }
        match self.known.get_mut(&key).filter(|known| known.is(&holder)) {
            Some(known) => {
                let seen = Known::new(holder.clone(), self.listing_began);
                let seen = Known { ends_at: seen.ends_at.or(known.ends_at), ..seen };
                let before = std::mem::replace(known, seen).holder;
                if before.share.is_exclusive() && holder.share == Share::Shared {
                    self.tell(Change::Downgraded, &holder, Source::Listing);
                }
                if holder.broken && !before.broken {
                    self.tell(Change::Broken, &holder, Source::Listing);
                }
            }
            None if self.has_listed => self.start(holder, Source::Listing, expected),
            None => drop(self.known.insert(key, Known::new(holder, self.listing_began))),
        }
    }

    fn start(&mut self, holder: HolderInfo, source: Source, expected: &mut Expected) {
        let key = key(&holder);
        self.end(&key, expected);
        // After a listing, `end_listing` has already removed the holders that are gone.
        if source == Source::ThisServer {
            self.make_room(&holder, expected);
        }
        self.tell(Change::Granted, &holder, source);
        let asked_at = if source == Source::Listing { self.listing_began } else { Instant::now() };
        self.known.insert(key, Known::new(holder, asked_at));
    }

    /// Tells what has let `new` in, as far as that is certain. The next listing finds the rest: which permit was freed, and
    /// whether a writer has released or downgraded.
    fn make_room(&mut self, new: &HolderInfo, expected: &mut Expected) {
        let others = self.known.range((new.name.clone(), String::new())..);
        let others = others.take_while(|((name, _), _)| *name == new.name);
        let load: Load = others.clone().map(|(_, known)| known.holder.share).collect();
        if load.admits(new.share) == Admission::Enter {
            return;
        }
        let others: Vec<_> = others.map(|(key, known)| (key.clone(), known.holder.share)).collect();
        for (key, share) in others {
            let asked = expected.get(&key).copied().flatten();
            let may_stay = go_together(share, new.share)
                || (share.is_exclusive() && new.share == Share::Shared);
            if !may_stay || asked.is_some_and(Change::frees) {
                self.end(&key, expected);
                self.touch(key, share);
            } else if asked == Some(Change::Downgraded) {
                self.downgrade(&key, Source::ThisServer);
                self.touch(key, share);
            }
        }
    }

    fn downgrade(&mut self, key: &Key, source: Source) {
        if let Some(known) = self.known.get_mut(key).filter(|it| it.holder.share.is_exclusive()) {
            known.holder.share = Share::Shared;
            let event = Event::new(Change::Downgraded, &known.holder, Some(Share::Shared), source);
            self.send(event);
        }
    }

    /// The known holder is gone. Its own release may still wait for the store's answer.
    fn end(&mut self, key: &Key, expected: &mut Expected) {
        let Some(Known { holder, ends_at }) = self.known.remove(key) else { return };
        match expected.get_mut(key).and_then(|asked| asked.take_if(|change| change.frees())) {
            Some(change) => self.tell(change, &holder, Source::ThisServer),
            None if ends_at.is_some_and(|ends_at| ends_at <= Instant::now()) => {
                self.tell(Change::Expired, &holder, Source::Listing);
            }
            None => self.tell(Change::Released, &holder, Source::Listing),
        }
    }

    fn tell(&self, change: Change, holder: &HolderInfo, source: Source) {
        self.send(Event::new(change, holder, Some(holder.share), source));
    }

    fn send(&self, event: Event) {
        // Sending fails only if nobody listens.
        drop(self.sender.send(Arc::new(event)));
    }
}

#[cfg(test)]
mod tests {
    //! Orders of a listing and of this server's own changes that a test with a real store cannot force.

    use std::time::Duration;

    use cerrojo::OwnerId;

    use super::*;

    struct Scene {
        view: View,
        expected: Expected,
        events: broadcast::Receiver<Arc<Event>>,
    }

    /// `"1 shared"` is the holder whose owner id is all ones.
    fn holder(text: &str) -> HolderInfo {
        let (digit, share) = text.split_once(' ').unwrap();
        let owner: OwnerId = digit.repeat(32).parse().unwrap();
        let mut holder = HolderInfo::new("x".parse().unwrap(), &owner);
        holder.share = share.parse().unwrap();
        holder
    }

    impl Scene {
        fn new(holders: &[&str]) -> Self {
            let (sender, events) = broadcast::channel(16);
            let mut scene = Self { view: View::new(sender), expected: Expected::new(), events };
            scene.list(holders);
            scene
        }

        /// Ends the listing that is under way, and begins the next one.
        fn list(&mut self, holders: &[&str]) {
            let holders = holders.iter().copied().map(holder).collect();
            self.view.end_listing(Listing { holders, last: None }, &mut self.expected);
            self.view.begin_listing();
        }

        fn grant(&mut self, text: &str) {
            self.view.apply(Change::Granted, holder(text), &mut self.expected);
        }

        fn told(&mut self) -> String {
            let words = std::iter::from_fn(|| self.events.try_recv().ok()).map(|event| {
                let text = std::str::from_utf8(&event.text).unwrap().trim_start_matches("event: ");
                let (event, data) = text.split_once("\ndata: ").unwrap();
                let data: serde_json::Value = serde_json::from_str(data).unwrap();
                format!("{event} {}", data["owner"].as_str().unwrap().chars().next().unwrap())
            });
            words.collect::<Vec<_>>().join(", ")
        }
    }

    #[test]
    fn a_busy_reader_hides_no_change_of_the_others() {
        let mut scene = Scene::new(&["1 shared", "2 shared"]);
        scene.grant("3 shared");
        scene.list(&["2 shared", "4 shared"]);
        assert_eq!(scene.told(), "granted 3, released 1, granted 4");
    }

    #[test]
    fn an_old_listing_brings_back_nobody_whom_a_grant_excludes() {
        for (old, new) in
            [("1 shared", "2 exclusive"), ("1 exclusive", "2 1/2"), ("1 1/3", "2 1/2")]
        {
            let mut scene = Scene::new(&[old]);
            scene.grant(new);
            scene.list(&[old]);
            scene.list(&[new]);
            assert_eq!(scene.told(), "released 1, granted 2", "{new} after {old}");
        }
    }

    #[test]
    fn a_reader_does_not_end_a_writer_that_may_have_downgraded() {
        let mut scene = Scene::new(&["1 exclusive"]);
        scene.grant("2 shared");
        scene.list(&["1 exclusive"]);
        scene.list(&["1 shared", "2 shared"]);
        assert_eq!(scene.told(), "granted 2, downgraded 1");
    }

    #[test]
    fn a_writer_that_has_gone_is_found_beside_busy_readers() {
        let mut scene = Scene::new(&["1 exclusive"]);
        scene.grant("2 shared");
        scene.list(&["2 shared"]);
        assert_eq!(scene.told(), "granted 2, released 1");
    }

    #[test]
    fn a_change_under_way_is_told_before_the_grant_that_it_lets_in() {
        for (before, change, new, told) in [
            (&["1 1/2", "2 1/2"][..], Change::Released, "3 1/2", "released 1, granted 3"),
            (&["1 exclusive"], Change::Released, "3 shared", "released 1, granted 3"),
            (&["1 exclusive"], Change::Downgraded, "3 shared", "downgraded 1, granted 3"),
            // There is room anyway, so the release may yet fail.
            (&["1 1/2"], Change::Released, "3 1/2", "granted 3"),
        ] {
            let mut scene = Scene::new(before);
            scene.expected.insert(key(&holder("1 shared")), Some(change));
            scene.grant(new);
            assert_eq!(scene.told(), told);
        }
    }

    #[test]
    fn a_slow_listing_does_not_make_an_expiry_a_release() {
        let (mut scene, minute) = (Scene::new(&[]), Duration::from_secs(60));
        let mut listed = holder("1 exclusive");
        listed.ends_in = Some(minute / 2);
        scene.view.listing_began = Instant::now() - minute;
        scene.view.end_listing(Listing { holders: vec![listed], last: None }, &mut scene.expected);
        scene.list(&[]);
        assert_eq!(scene.told(), "granted 1, lost 1");
    }
}
