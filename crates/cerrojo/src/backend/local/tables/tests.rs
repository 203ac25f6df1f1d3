//! Orders of requests and states of the clock that no test can cause from outside a process.

mod shares;

use std::time::Duration;

use rusqlite::{Connection, StatementStatus, params};
use tempfile::TempDir;

use super::{
    grants::{INSERT_LEASE, INSERT_UNUSED},
    inspect::Seen,
    leases::{RELEASE_UNCHANGED, RELEASE_UNWANTED, RENEW_UNCHANGED, SELECT_LEASE},
    open::APPLICATION_ID,
    record::{now, signed, unsigned},
    waiters::SELECT_QUEUE,
    *,
};
use crate::{
    Identity, LockName, OwnerId, Share, StoreId, Ttl,
    backend::local::{
        error::{LocalError, Outcome},
        process::{Machine, Proof},
        sockets::PeerId,
    },
    spi::{BoundTo, Break},
};

const SHORT_NS: u64 = 5_000_000_000;
const LONG_NS: u64 = 600_000_000_000;
const DAY_NS: u64 = 86_400_000_000_000;

struct Store {
    tables: Tables,
    _folder: TempDir,
}

impl Store {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let db = Connection::open(folder.path().join("locks.db")).unwrap();
        let tables = Tables::open(db, Machine::this().unwrap()).unwrap();
        Self { tables, _folder: folder }
    }

    fn step<T>(&mut self, step: impl FnOnce(&mut Tables) -> Outcome<T>) -> T {
        self.tables.begin(1).unwrap();
        let done = self.tables.step(step).unwrap();
        self.tables.commit().unwrap();
        done
    }

    fn acquire(&mut self, owner: OwnerId, ttl_ns: u64) -> Result<Granted, Box<Conflict>> {
        let ask = ask(owner, ttl_ns);
        self.step(|tables| tables.acquire(&ask)).map_err(Box::new)
    }

    fn prolong(&mut self, owner: OwnerId, ttl_ns: u64) -> u64 {
        self.step(|tables| tables.prolong(&job(), owner, ttl_ns)).unwrap().ends
    }

    fn join(&mut self, share: &str) -> AcquireStep {
        let queued = Some(Peer { peer: PeerId::from_bytes([1; 16]), proof: None });
        let ask = AcquireStep { queued, share: share.parse().unwrap(), ..ask(owner(), LONG_NS) };
        assert!(self.step(|tables| tables.acquire(&ask)).is_err());
        ask
    }

    fn woken(&mut self) -> Vec<OwnerId> {
        self.tables.take_effects().wakes.into_iter().map(|wake| wake.owner).collect()
    }

    fn runs(&self, text: &str) -> i32 {
        self.tables.statement(text).unwrap().get_status(StatementStatus::Run)
    }

    fn current_grant(&mut self) -> Option<(i64, u64)> {
        self.step(|tables| tables.grants(&job(), None)).pop_first()
    }

    /// As if all that was written had been written by a clock that stood that much later.
    fn set_clock_back(&self, by_ns: u64, what: &str) {
        let changes = what.replace("BY", &by_ns.to_string());
        self.tables.db.execute(&format!("UPDATE lease SET {changes}"), []).unwrap();
    }

    fn ends_in(&mut self) -> Option<Duration> {
        self.current_grant().map(|(_, ends)| Duration::from_nanos(ends.saturating_sub(now())))
    }
}

fn job() -> LockName {
    "job".parse().unwrap()
}

fn ask(owner: OwnerId, ttl_ns: u64) -> AcquireStep {
    let (identity, share) = (write_identity(&Identity::default()), Share::Exclusive);
    AcquireStep {
        name: job(),
        owner,
        share,
        successors: 0,
        ttl_ns,
        identity,
        proof: None,
        queued: None,
    }
}

fn owner() -> OwnerId {
    OwnerId::random()
}

#[test]
fn each_renewal_raises_the_end_and_none_shortens_it() {
    let (mut store, owner) = (Store::new(), owner());
    let mut last = store.acquire(owner, SHORT_NS).unwrap().ends;
    for ttl_ns in [LONG_NS, SHORT_NS, 1, SHORT_NS, LONG_NS] {
        let ends = store.prolong(owner, ttl_ns);
        assert!(ends > last, "{ends} after {last}");
        last = ends;
    }
    let again = store.acquire(owner, SHORT_NS).unwrap().ends;
    assert!(again > last, "asked for again: {again} after {last}");
}

/// A suspend in the middle of a batch looks like time that has passed: the ends are put off only with the next one.
#[test]
fn a_lease_that_stands_when_a_batch_begins_stands_until_the_batch_ends() {
    let mut store = Store::new();
    store.acquire(owner(), SHORT_NS).unwrap();
    store.tables.begin(1).unwrap();
    let ends = store.tables.now + 1;
    store.set_clock_back(ends, "expires_at = BY, counted_from = 1");
    while now() <= ends {
        std::hint::spin_loop();
    }
    assert_eq!(store.tables.grants(&job(), None).unwrap().len(), 1);
    store.tables.commit().unwrap();
    assert_eq!(store.current_grant(), None);
}

#[test]
fn a_holder_renews_what_stands_however_it_was_changed_meanwhile() {
    let (mut store, owner) = (Store::new(), owner());
    let held = store.acquire(owner, SHORT_NS).unwrap();
    let renew = |store: &mut Store, held| {
        store.step(|tables| tables.renew((&job(), owner), SHORT_NS, held, None))
    };
    let renewed = renew(&mut store, held).unwrap();
    assert!(renewed.ends > held.ends && renewed.token == held.token);
    let promised = store.prolong(owner, LONG_NS);
    for seen in [held, renewed] {
        let again = renew(&mut store, seen).unwrap();
        assert!(again.ends > promised, "{again:?} after {promised}");
    }
    let renewed = renew(&mut store, held).unwrap();
    for (change, back) in [
        ("broken = 1", "broken = 0"),
        ("granted_at = granted_at + BY", "granted_at = granted_at - BY"),
    ] {
        store.set_clock_back(DAY_NS, change);
        let longer = |tables: &mut Tables| tables.renew((&job(), owner), DAY_NS, renewed, None);
        assert!(store.step(longer).is_none(), "{change}");
        store.set_clock_back(DAY_NS, back);
    }
    assert!(renew(&mut store, renewed).is_some());
    store.step(|tables| tables.release(&job(), owner, None));
    assert!(renew(&mut store, renewed).is_none(), "it is made anew");
}

#[test]
fn a_holder_renews_nothing_that_has_ended_with_another_process() {
    let (mut store, owner) = (Store::new(), owner());
    let held = store.acquire(owner, SHORT_NS).unwrap();
    let mut machine = Machine::this().unwrap();
    let ours = write_proof(&Proof::of(&BoundTo::ThisProcess, &machine).unwrap());
    let theirs = ours.replace("\"start\":", "\"start\":1");
    machine.pid_namespace += 1;
    let unseen = write_proof(&Proof::of(&BoundTo::ThisProcess, &machine).unwrap());
    for (proof, stands) in [(&*ours, true), (&*unseen, true), (&*theirs, false)] {
        store.tables.db.execute("UPDATE lease SET proof = ?1", [proof]).unwrap();
        let ends = store.tables.db.query_row("SELECT expires_at FROM lease", [], |row| row.get(0));
        let held = Granted { ends: unsigned(ends.unwrap()), ..held };
        let renewed =
            store.step(|tables| tables.renew((&job(), owner), SHORT_NS, held, Some(&ours)));
        assert_eq!(renewed.is_some(), stands, "{proof}");
    }
}

/// Planning a statement again takes longer than all the rest of a request.
#[test]
fn no_statement_is_planned_anew_for_another_value() {
    let mut store = Store::new();
    for _ in 0..3 {
        let owner = owner();
        let held = store.acquire(owner, SHORT_NS).unwrap();
        let renewed = store.step(|tables| tables.renew((&job(), owner), LONG_NS, held, None));
        let ends = renewed.map(|renewed| renewed.ends);
        store.step(|tables| tables.release(&job(), owner, ends));
        // The second acquire finds a lease that has ended.
        store.acquire(OwnerId::random(), 0).unwrap();
        let ends = store.acquire(owner, SHORT_NS).unwrap().ends;
        store.step(|tables| tables.release_unchanged(&job(), owner, ends));
    }
    let general = [INSERT_LEASE, RELEASE_UNCHANGED, SELECT_LEASE, SELECT_QUEUE];
    for text in [INSERT_UNUSED, RENEW_UNCHANGED, RELEASE_UNWANTED].into_iter().chain(general) {
        assert!(store.runs(text) >= 3, "{text}");
        let statement = store.tables.statement(text).unwrap();
        assert_eq!(statement.get_status(StatementStatus::RePrepare), 0, "{text}");
    }
}

#[test]
fn a_release_that_comes_after_a_renewal_says_so_and_frees_nothing() {
    let (mut store, owner) = (Store::new(), owner());
    let seen = store.acquire(owner, SHORT_NS).unwrap().ends;
    let ends = store.prolong(owner, LONG_NS);
    let late = store.step(|tables| tables.release(&job(), owner, Some(seen)));
    assert_eq!(late, Ended::Renewed(ends));
    assert!(store.current_grant().is_some(), "freed");
    let released = store.step(|tables| tables.release(&job(), owner, Some(ends)));
    assert_eq!(released, Ended::Done);
    assert_eq!(store.current_grant(), None);
}

#[test]
fn a_break_that_comes_after_the_next_grant_breaks_nobody() {
    for when in [Break::Now, Break::AtExpiry] {
        let (mut store, first, next) = (Store::new(), owner(), owner());
        store.acquire(first, SHORT_NS).unwrap();
        let (token, seen) = store.current_grant().unwrap();
        let ends = store.prolong(first, LONG_NS);
        let late = store.step(|tables| tables.break_grants(&job(), &[(token, seen)].into(), when));
        assert!(late.earliest.is_none() && late.renewed == Seen::from([(token, ends)]), "{late:?}");
        store.step(|tables| tables.release(&job(), first, None));
        store.acquire(next, SHORT_NS).unwrap();
        let late = store.step(|tables| tables.break_grants(&job(), &[(token, ends)].into(), when));
        assert!(late.earliest.is_none() && late.renewed.is_empty(), "{late:?}");
        let holder = store.step(|tables| tables.holders(&job(), 1)).pop().unwrap();
        assert!(!holder.broken, "{when:?}");
    }
}

#[test]
fn a_lease_from_another_boot_is_free() {
    let mut store = Store::new();
    store.acquire(owner(), SHORT_NS).unwrap();
    store.set_clock_back(DAY_NS, "granted_at = granted_at + BY, expires_at = expires_at + BY");
    assert_eq!(store.current_grant(), None);
    assert!(store.step(|tables| tables.list("", 10)).is_empty());
    store.acquire(owner(), SHORT_NS).unwrap();
}

#[test]
fn a_lease_never_ends_later_than_its_ttl_from_now() {
    let (mut store, holder) = (Store::new(), owner());
    store.acquire(holder, SHORT_NS).unwrap();
    store.prolong(holder, SHORT_NS);
    let renewed = "counted_from = counted_from + BY, expires_at = expires_at + BY";
    store.set_clock_back(DAY_NS, renewed);
    let listed = store.step(|tables| tables.list("", 10));
    let ttl = Duration::from_nanos(SHORT_NS);
    assert!(listed.iter().all(|holder| holder.ends_in <= Some(ttl)), "{listed:?}");
    assert!(store.acquire(owner(), SHORT_NS).is_err(), "taken from its holder");
    assert!(store.ends_in().unwrap() <= ttl);
}

#[test]
fn where_no_start_was_noted_the_longest_ttl_counts() {
    let (mut store, holder) = (Store::new(), owner());
    store.acquire(holder, SHORT_NS).unwrap();
    store.set_clock_back(9 * DAY_NS, "counted_from = NULL, expires_at = expires_at + BY");
    assert!(store.ends_in().unwrap() <= Ttl::MAX.get());
}

#[test]
fn a_program_of_the_first_release_shortens_nothing() {
    let (mut store, holder) = (Store::new(), owner());
    let promised = store.acquire(holder, LONG_NS).unwrap().ends;
    // Its renewal.
    let row = params!["job", holder.as_bytes(), signed(now()), signed(now() + SHORT_NS)];
    let text = "UPDATE lease SET expires_at = ?4 WHERE name = ?1 AND owner = ?2 AND expires_at > ?3 AND broken = 0";
    assert_eq!(store.tables.db.execute(text, row).unwrap(), 1);
    let (_, ends) = store.current_grant().unwrap();
    assert!(ends > promised, "{ends} after {promised}");
}

#[test]
fn a_store_of_the_first_release_keeps_its_leases_and_goes_on_above_its_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let machine = Machine { boot_id: Some("one".to_owned()), ..Machine::this().unwrap() };
    let path = folder.path().join("locks.db");
    let db = Connection::open(&path).unwrap();
    db.execute_batch(include_str!("../sql/schema.sql")).unwrap();
    let text = "INSERT INTO store VALUES (1, ?1, ?2, ?3, 8, 16384, 16384)";
    let row = params![[7_u8; 16], machine.boot_id, signed(machine.time_namespace)];
    db.execute(text, row).unwrap();
    let text =
        "INSERT INTO lease VALUES ('job', ?1, 7, ?2, ?3, 0, '{\"host\":\"a\",\"pid\":1}', NULL)";
    let holder = owner();
    let row = params![holder.as_bytes(), signed(now()), signed(now() + LONG_NS)];
    db.execute(text, row).unwrap();
    db.pragma_update(None, "application_id", APPLICATION_ID).unwrap();
    db.pragma_update(None, "user_version", 1).unwrap();
    let tables = Tables::open(Connection::open(&path).unwrap(), machine).unwrap();
    assert_eq!(tables.store_id(), StoreId::from_bytes([7; 16]));
    assert_eq!(tables.pragma("user_version").unwrap(), 1, "older programs must be able to open it");
    let mut store = Store { tables, _folder: folder };
    assert_eq!(store.current_grant().map(|(token, _)| token), Some(7));
    assert!(store.acquire(owner(), SHORT_NS).is_err(), "taken from its holder");
    store.prolong(holder, LONG_NS);
    let released = store.step(|tables| tables.release(&job(), holder, None));
    assert_eq!(released, Ended::Done);
}

#[test]
fn a_waiter_from_another_boot_delays_nobody() {
    let (mut store, holder) = (Store::new(), owner());
    store.acquire(holder, SHORT_NS).unwrap();
    store.join("exclusive");
    store.step(|tables| tables.release(&job(), holder, None));
    assert!(store.acquire(holder, SHORT_NS).is_err(), "a living waiter is next");
    let text = "UPDATE peer SET alive_until = alive_until + ?1";
    store.tables.db.execute(text, [signed(DAY_NS)]).unwrap();
    store.acquire(owner(), SHORT_NS).unwrap();
}

#[test]
fn tokens_follow_the_clock_and_are_exact_in_every_language() {
    let mut store = Store::new();
    let before = crate::clock::wall_micros();
    let token = store.acquire(owner(), SHORT_NS).unwrap().token.get();
    assert!((before..1 << 53).contains(&token), "{token} at {before}");
}

#[test]
fn a_batch_on_unused_names_needs_one_statement_for_each_request() {
    let mut store = Store::new();
    store.tables.begin(20).unwrap();
    for _ in 0..10 {
        let ask = ask(owner(), SHORT_NS);
        let ends = store.tables.acquire(&ask).unwrap().unwrap().ends;
        assert_eq!(store.tables.release_unchanged(&job(), ask.owner, ends).unwrap(), Ended::Done);
    }
    store.tables.commit().unwrap();
    let runs = [INSERT_UNUSED, RELEASE_UNWANTED, "SAVEPOINT step"].map(|text| store.runs(text));
    assert_eq!(runs, [10, 10, 0]);
}

/// The counter is ahead of the clock here, so only the counter orders the tokens.
#[test]
fn tokens_rise_through_undone_steps_and_the_batches_of_two_processes() {
    let mut store = Store::new();
    let db = Connection::open(store._folder.path().join("locks.db")).unwrap();
    db.execute("UPDATE store SET next_token = ?1, grant_to = ?1 + 99999", [1_i64 << 52]).unwrap();
    let mut other = Tables::open(db, Machine::this().unwrap()).unwrap();
    let mut tokens = Vec::new();
    for _ in 0..2 {
        for tables in [&mut store.tables, &mut other] {
            tables.begin(4).unwrap();
            for share in [Share::Exclusive, Share::Shared, Share::Exclusive] {
                let ask = AcquireStep { share, ..ask(owner(), SHORT_NS) };
                tokens.push(tables.acquire(&ask).unwrap().unwrap().token);
                tables.release(&job(), ask.owner, None).unwrap();
            }
            let undone = tables.step(|tables| {
                tables.acquire(&ask(owner(), SHORT_NS)).and(Err::<(), _>(LocalError::NoTokens))
            });
            assert!(undone.is_err());
            tables.commit().unwrap();
        }
    }
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

#[test]
fn a_swap_grants_only_if_its_release_is_done_and_nobody_waits() {
    let (mut store, first, second) = (Store::new(), owner(), ask(owner(), SHORT_NS));
    let held = store.acquire(first, SHORT_NS).unwrap();
    let ends = store.prolong(first, LONG_NS);
    let late = store.step(|tables| tables.swap(first, held.ends, &second));
    assert!(matches!(late, (Ended::Renewed(_), None)), "{late:?}");

    let swapped = store.step(|tables| tables.swap(first, ends, &second));
    let (Ended::Done, Some(next)) = swapped else { panic!("{swapped:?}") };
    assert!(next.token > held.token);

    let waiter = store.join("exclusive").owner;
    let third = store.step(|tables| tables.swap(second.owner, next.ends, &ask(owner(), SHORT_NS)));
    assert!(matches!(third, (Ended::Done, None)), "{third:?}");
    assert_eq!(store.woken(), [waiter]);

    store.step(|tables| tables.leave(&job(), waiter));
    let again = store.step(|tables| tables.swap(first, ends, &second));
    assert!(matches!(again, (Ended::Gone, None)), "{again:?}");
}

#[test]
fn the_release_of_an_expired_lease_says_that_it_has_gone() {
    let (mut store, owner) = (Store::new(), owner());
    let ends = store.acquire(owner, 0).unwrap().ends;
    assert_eq!(store.step(|tables| tables.release_unchanged(&job(), owner, ends)), Ended::Gone);
}
