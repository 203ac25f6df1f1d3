//! The queue's rules in paused time, on a store in memory that tells of changes and counts its writes.

use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc, time::Duration};

use tokio::{sync::watch, task::JoinHandle};

use super::{
    Answer, Cause, Content, Engine, EngineLease, Key, Kind, Listed, Look, Page, Place, Records,
    RequestError, Settings,
};
use crate::{
    Break, LeaseState, LockName, Locker, Share, Ttl, Wait,
    clock::{self, Instant},
    spi::{Acquired, Backend, Inspect, Lease, Request},
};

/// With the time that a request or an answer takes.
#[derive(Clone)]
struct Table(watch::Sender<State>, Duration);

#[derive(Default)]
struct State {
    /// The text, the version and the time of the store's record, and of the one lock's.
    rows: BTreeMap<bool, (String, u64, u64)>,
    writes: u64,
    /// It tells of no changes.
    is_bucket: bool,
    /// As Google has it.
    takes_one_write_a_second: bool,
    written_at: Option<Instant>,
}

fn secs() -> u64 {
    Instant::now().as_nanos() / 1_000_000_000
}

impl Records for Table {
    type Version = u64;

    async fn read(&self, key: Key<'_>) -> Answer<Look<u64>> {
        clock::sleep(self.1).await;
        let row = self.0.borrow().rows.get(&(key == Key::Store)).cloned();
        clock::sleep(self.1).await;
        let Some((text, version, written)) = row else { return Ok(Look::new(None)) };
        let look = Look::new(Some((text, version))).with_times(Some(written), Some(secs()));
        Ok(look.with_floor(NonZeroU64::MIN.saturating_add(version)))
    }

    async fn write(&self, key: Key<'_>, new: &Content, old: Option<&u64>) -> Answer<u64> {
        let mut answer = Err(RequestError::conflict());
        clock::sleep(self.1).await;
        self.0.send_if_modified(|state| {
            let is_early = state.written_at.is_some_and(|at| Instant::now().since(at) < SECOND);
            if state.takes_one_write_a_second && is_early {
                answer = Err(RequestError::new(Cause::RateLimited, "429"));
            } else if state.rows.get(&(key == Key::Store)).map(|row| &row.1) == old {
                (state.writes, state.written_at) = (state.writes + 1, Some(Instant::now()));
                state.rows.insert(key == Key::Store, (new.text.clone(), state.writes, secs()));
                answer = Ok(state.writes);
            }
            answer.is_ok()
        });
        clock::sleep(self.1).await;
        answer
    }

    async fn delete(&self, _: Key<'_>, old: &u64) -> Answer<()> {
        clock::sleep(self.1).await;
        self.0.send_modify(|state| state.rows.retain(|_, row| row.1 != *old));
        clock::sleep(self.1).await;
        Ok(())
    }

    async fn list(&self, kind: Kind, _: Option<&LockName>) -> Answer<Page> {
        clock::sleep(self.1 * 2).await;
        let has_lock = kind == Kind::Lock && self.has_lock();
        Ok(Page { listed: Vec::from_iter(has_lock.then(|| Listed::new(name()))), is_last: true })
    }

    async fn changed(&self, name: &LockName, seen: &u64, _: Place) -> Option<Look<u64>> {
        let has_changed = |state: &State| {
            !state.is_bucket && state.rows.get(&false).is_some_and(|row| row.1 > *seen)
        };
        drop(self.0.subscribe().wait_for(has_changed).await);
        self.read(Key::Of(Kind::Lock, name)).await.ok()
    }
}

const SECOND: Duration = Duration::from_secs(1);
const HOUR_SECS: u64 = 3_600;

type Waiter = JoinHandle<EngineLease<Table>>;

fn name() -> LockName {
    "job".parse().unwrap()
}

fn request(share: Share, ttl_secs: u64) -> Request {
    Request::new(name(), Ttl::secs(ttl_secs).unwrap()).with_share(share)
}

async fn pass(secs: u32) {
    clock::sleep(SECOND * secs).await;
}

impl Table {
    fn new() -> Self {
        Self(watch::Sender::default(), Duration::ZERO)
    }

    /// The same store, at a round trip of 800 ms.
    fn far(&self) -> Self {
        Self(self.0.clone(), Duration::from_millis(400))
    }

    /// Requests that each wait for a moment in vain, one after the other.
    fn start_impatient_waiters(&self) -> JoinHandle<()> {
        let table = self.clone();
        tokio::spawn(async move {
            loop {
                table.ask(&request(Share::Exclusive, 9).with_wait(SECOND / 2)).await;
            }
        })
    }

    /// A new process, with the settings of a bucket or of Kubernetes.
    async fn client(&self) -> Engine<Self> {
        let mut settings = Settings::new("table", "table:");
        if !self.0.borrow().is_bucket {
            (settings.poll, settings.answer_limit) = (Some(SECOND * 10), Some(SECOND * 2));
            settings.prune_after = Duration::ZERO;
        }
        Engine::init(self.clone(), settings).await.unwrap()
    }

    async fn ask(&self, request: &Request) -> Option<EngineLease<Self>> {
        match self.client().await.acquire(request).await.unwrap() {
            Acquired::Granted(lease) => Some(lease),
            Acquired::Refused(_) => None,
        }
    }

    async fn hold(&self, share: Share) -> EngineLease<Self> {
        self.ask(&request(share, HOUR_SECS)).await.unwrap()
    }

    async fn waiter(&self, share: Share) -> Waiter {
        self.waiter_for(request(share, HOUR_SECS)).await
    }

    async fn waiter_for(&self, request: Request) -> Waiter {
        let (table, request) = (self.clone(), request.with_wait(Wait::Forever));
        let waiter = tokio::spawn(async move { table.ask(&request).await.unwrap() });
        clock::sleep(Duration::from_millis(1)).await;
        waiter
    }

    async fn dead_waiters(&self, count: usize) {
        for _ in 0..count {
            self.waiter(Share::Exclusive).await.abort();
        }
    }

    async fn queue_length(&self) -> usize {
        self.client().await.waiters(&name()).await.unwrap().len()
    }

    fn has_lock(&self) -> bool {
        self.0.borrow().rows.contains_key(&false)
    }

    fn writes(&self) -> u64 {
        self.0.borrow().writes
    }
}

/// The lease, and the whole seconds until it was granted.
async fn entry(waiter: Waiter) -> (EngineLease<Table>, u64) {
    let start = Instant::now();
    let lease = clock::within(SECOND * 100, waiter).await.unwrap().unwrap();
    (lease, Instant::now().since(start).as_secs())
}

// Proves: bounded-cost
#[tokio::test(start_paused = true)]
async fn idle_waiters_write_nothing_and_each_enters_with_one_write() {
    let table = Table::new();
    let mut lease = table.hold(Share::Exclusive).await;
    let waiters = [table.waiter(Share::Exclusive).await, table.waiter(Share::Shared).await];
    let before = table.writes();
    pass(3_000).await;
    for waiter in waiters {
        lease.release().await.unwrap();
        let secs;
        (lease, secs) = entry(waiter).await;
        assert_eq!(secs, 0);
    }
    assert_eq!(table.writes() - before, 4);
}

// Proves: dead-waiters
#[tokio::test(start_paused = true)]
async fn fifty_dead_waiters_delay_the_next_as_long_as_three() {
    for (dead, most_secs) in [(1, 2), (9, 4), (50, 7)] {
        let table = Table::new();
        let mut lease = table.hold(Share::Exclusive).await;
        table.dead_waiters(dead).await;
        let (first, second) =
            (table.waiter(Share::Exclusive).await, table.waiter(Share::Exclusive).await);
        pass(10).await;
        lease.release().await.unwrap();
        let (_held, secs) = entry(first).await;
        assert!((2..=most_secs).contains(&secs) && !second.is_finished(), "{dead} dead: {secs} s");
    }
}

/// The second waiter has a short TTL too, so it has to poll in time for its turn, whatever the holder's TTL is.
// Proves: dead-waiters, arrival-order
#[tokio::test(start_paused = true)]
async fn a_dead_waiter_with_a_short_ttl_is_soon_evicted_from_a_bucket() {
    let table = Table::new();
    table.0.send_modify(|state| state.is_bucket = true);
    let mut lease = table.hold(Share::Exclusive).await;
    table.waiter_for(request(Share::Exclusive, 2)).await.abort();
    let first = table.waiter_for(request(Share::Exclusive, 2)).await;
    let second = table.waiter_for(request(Share::Exclusive, 2)).await;
    pass(60).await;
    lease.release().await.unwrap();
    let (_held, secs) = entry(first).await;
    assert!(secs <= 2 && !second.is_finished(), "{secs} s");
}

// Proves: dead-waiters, share-order
#[tokio::test(start_paused = true)]
async fn a_writer_keeps_new_readers_out_only_while_it_answers() {
    let table = Table::new();
    let _reader = table.hold(Share::Shared).await;
    let (writer, reader) =
        (table.waiter(Share::Exclusive).await, table.waiter(Share::Shared).await);
    let before = table.writes();
    pass(600).await;
    assert!(!reader.is_finished() && table.writes() - before <= 2 * 600 / 5);
    writer.abort();
    assert!(entry(reader).await.1 <= 7);
}

// Proves: dead-waiters
#[tokio::test(start_paused = true)]
async fn readers_that_do_not_wait_evict_a_dead_writer() {
    let table = Table::new();
    let mut reader = table.hold(Share::Shared).await;
    table.dead_waiters(1).await;
    pass(10).await;
    assert!(table.ask(&request(Share::Shared, 9)).await.is_none());
    for _ in 0..4 {
        pass(1).await;
        reader.renew().await.unwrap();
    }
    assert!(table.ask(&request(Share::Shared, 9)).await.is_some());
}

/// As when all pods of a service die, and a cron job comes later.
// Proves: dead-waiters, progress
#[tokio::test(start_paused = true)]
async fn a_first_try_passes_a_holder_and_waiters_that_died_long_ago() {
    let table = Table::new();
    table.ask(&request(Share::Exclusive, 30)).await.unwrap();
    table.dead_waiters(5).await;
    pass(60).await;
    assert!(table.ask(&request(Share::Exclusive, 9)).await.is_some());
    assert_eq!(table.queue_length().await, 0);
}

/// The waiters come after the last renewal. They see the end late, by the margin of the store's clock.
// Proves: arrival-order
#[tokio::test(start_paused = true)]
async fn live_waiters_keep_their_places_when_a_holder_dies() {
    let table = Table::new();
    table.ask(&request(Share::Exclusive, 30)).await.unwrap();
    pass(25).await;
    let mut waiters = Vec::new();
    for _ in 0..3 {
        waiters.push(table.waiter(Share::Exclusive).await);
    }
    let before = table.writes();
    let (mut lease, _) = entry(waiters.remove(0)).await;
    pass(1).await;
    // One that sees the end a moment sooner calls the first.
    assert!(table.writes() - before <= 2, "the others had to join again");
    lease.release().await.unwrap();
    entry(waiters.remove(0)).await;
}

/// As a pod in a crash loop does, beside a leader that stays.
// Proves: bounded-cost
#[tokio::test(start_paused = true)]
async fn dead_waiters_do_not_pile_up_behind_a_lasting_holder() {
    let table = Table::new();
    let _leader = table.hold(Share::Exclusive).await;
    let live = table.waiter(Share::Exclusive).await;
    for _ in 0..100 {
        let crashing = table.waiter(Share::Exclusive).await;
        pass(1).await;
        crashing.abort();
        pass(29).await;
    }
    assert!(table.queue_length().await <= 6 && !live.is_finished());
}

// Proves: bounded-cost
#[tokio::test(start_paused = true)]
async fn a_request_outside_a_full_queue_calls_two_waiters_a_minute() {
    let table = Table::new();
    let _held = table.hold(Share::Exclusive).await;
    let settings = Settings { text_bytes_max: 2_000, ..Settings::new("table", "table:") };
    let client = Arc::new(Engine::init(table.clone(), settings).await.unwrap());
    for _ in 0..30 {
        let (client, request) =
            (Arc::clone(&client), request(Share::Exclusive, 9).with_wait(Wait::Forever));
        tokio::spawn(async move { client.acquire(&request).await });
    }
    pass(1).await;
    let (queued, before) = (table.queue_length().await, table.writes());
    pass(600).await;
    assert!((5..30).contains(&queued) && table.queue_length().await == queued, "{queued}");
    assert!(table.writes() - before <= 10 * 3, "{} writes", table.writes() - before);
}

// Proves: arrival-order
#[tokio::test(start_paused = true)]
async fn a_kept_place_goes_to_the_owners_next_request_without_a_write() {
    let table = Table::new();
    let _held = table.hold(Share::Exclusive).await;
    let (client, owner) = (table.client().await, crate::OwnerId::random());
    let (mut others, before) = (Vec::new(), table.writes());
    for _ in 0..2 {
        let request = request(Share::Exclusive, 9).with_owner(owner).with_wait(Wait::Forever);
        let leave = async {
            pass(5).await;
            others.push(table.waiter(Share::Exclusive).await);
            request.cancel_handle().cancel_keeping_place();
        };
        assert!(matches!(
            tokio::join!(client.acquire(&request), leave).0,
            Ok(Acquired::Refused(_))
        ));
        pass(1).await;
        assert_eq!(client.waiters(&name()).await.unwrap()[0].id, owner.short());
    }
    assert_eq!(table.writes() - before, 3, "one for each who has joined");
}

// Proves: short-outage
#[tokio::test(start_paused = true)]
async fn a_crowd_that_joins_leaves_a_holder_enough_of_one_write_a_second() {
    let table = Table::new();
    let _held = table.hold(Share::Exclusive).await;
    table.0.send_modify(|state| (state.is_bucket, state.takes_one_write_a_second) = (true, true));
    for _ in 0..20 {
        table.waiter(Share::Exclusive).await;
    }
    pass(2).await;
    assert_eq!(table.queue_length().await, 0, "the waiters take each second's write");
    pass(600).await;
    // One may have missed a call just now.
    assert!(table.queue_length().await >= 18);
}

// Proves: arrival-order
#[tokio::test(start_paused = true)]
async fn waiters_that_were_throttled_for_long_join_once_the_lock_has_changed_hands() {
    let table = Table(watch::Sender::default(), Duration::from_millis(1));
    let mut lease = table.hold(Share::Exclusive).await;
    table.0.send_modify(|state| {
        (state.is_bucket, state.takes_one_write_a_second) = (true, true);
        // It refuses every write until then.
        state.written_at = Some(Instant::now() + SECOND * 900);
    });
    for _ in 0..10 {
        table.waiter(Share::Exclusive).await;
    }
    pass(600).await;
    table.0.send_modify(|state| state.takes_one_write_a_second = false);
    lease.release().await.unwrap();
    // It is refused if one of the waiters was faster.
    let held = table.ask(&request(Share::Exclusive, HOUR_SECS)).await;
    // One poll shows the grant, and the next one joins.
    pass(14).await;
    assert_eq!(table.queue_length().await, 9 + usize::from(held.is_some()));
}

// Proves: time-limits
#[tokio::test(start_paused = true)]
async fn a_far_prune_leaves_a_deletion_to_the_next_one_and_answers_in_time() {
    let table = Table::new();
    drop(table.ask(&request(Share::Exclusive, 1)).await.unwrap());
    pass(60).await;
    let far = Locker::new(Table(table.0.clone(), Duration::from_millis(450)).client().await);
    for has_lock in [true, false] {
        assert_eq!((far.prune().await.unwrap(), table.has_lock()), (1, has_lock));
    }
}

/// The holder needs a whole round trip without another write.
// Proves: short-outage
#[tokio::test(start_paused = true)]
async fn a_far_holder_keeps_its_lock_while_near_waiters_come_and_go() {
    for (one_way_ms, is_reader) in (300..=600).step_by(25).flat_map(|ms| [(ms, false), (ms, true)])
    {
        let table = Table::new();
        let far = Table(table.0.clone(), Duration::from_millis(one_way_ms));
        let locks = Locker::new(far.client().await);
        let acquire = locks.acquire(name()).wait(SECOND * 60);
        let guard = if is_reader { acquire.shared() } else { acquire }.await.unwrap();
        let waiters = table.start_impatient_waiters();
        pass(120).await;
        assert_ne!(guard.state(), LeaseState::Lost, "{one_way_ms} ms, {}", guard.share());
        waiters.abort();
    }
}

/// The keeper has given up the first call just after its write was made.
// Proves: short-outage
#[tokio::test(start_paused = true)]
async fn a_renewal_finds_the_write_of_the_one_before() {
    let table = Table::new();
    let mut lease = table.far().hold(Share::Exclusive).await;
    pass(10).await;
    let (before, writes) = (Instant::now(), table.writes());
    assert!(clock::within(SECOND / 2, lease.renew()).await.is_err());
    lease.renew().await.unwrap();
    assert_eq!((lease.counted_from(), table.writes() - writes), (before, 1));
    lease.renew().await.unwrap();
    assert_eq!(table.writes() - writes, 2);
}

/// A write would tell the holders of an earlier store that it was replaced, and so end their leases.
// Proves: breaking
#[tokio::test(start_paused = true)]
async fn a_break_of_an_unknown_holder_writes_nothing() {
    let table = Table::new();
    table.ask(&request(Share::Shared, 1)).await.unwrap();
    pass(60).await;
    let (client, writes) = (table.client().await, table.writes());
    assert_eq!(client.break_holder(&name(), "unknown", Break::AtExpiry).await.unwrap(), None);
    assert_eq!(table.writes(), writes);
}

// Proves: share-order
#[tokio::test(start_paused = true)]
async fn readers_that_never_renew_do_not_keep_a_writer_out_of_the_queue() {
    let (table, reader) = (Table::new(), || request(Share::Shared, 30));
    for _ in 0..4 {
        table.ask(&reader()).await.unwrap();
        pass(5).await;
    }
    let _writer = table.waiter(Share::Exclusive).await;
    pass(1).await;
    assert!(table.ask(&reader()).await.is_none());
}

// Proves: time-limits
#[tokio::test(start_paused = true)]
async fn a_far_waiter_that_cannot_join_a_busy_queue_waits_without_an_error() {
    let table = Table::new();
    let _held = table.hold(Share::Exclusive).await;
    table.start_impatient_waiters();
    assert!(table.far().ask(&request(Share::Exclusive, 9).with_wait(SECOND * 60)).await.is_none());
}

/// The operator's client has seen the lease end. The holder's renewal wins against the write that would remove it.
// Proves: breaking
#[tokio::test(start_paused = true)]
async fn a_break_hits_a_holder_that_renews_just_after_it_seemed_gone() {
    let (table, request) = (Table::new(), request(Share::Exclusive, 5));
    let (owner, operator) = (table.ask(&request).await.unwrap().owner(), table.client().await);
    operator.holder(&name()).await.unwrap().unwrap();
    pass(6).await;
    table.0.send_modify(|state| {
        (state.takes_one_write_a_second, state.written_at) = (true, Some(Instant::now()));
    });
    let renew = async {
        table.0.send_modify(|state| state.takes_one_write_a_second = false);
        table.client().await.renew(&name(), owner, request.ttl()).await.unwrap();
    };
    let name = name();
    let (broken, ()) = tokio::join!(biased; operator.break_lock(&name, Break::Now), renew);
    assert_eq!(broken.unwrap().map(|holder| holder.owner), Some(owner.short()));
    assert_eq!(operator.holder(&name).await.unwrap(), None);
}
