//! Shares beside the statements of the first release, and with clocks that were set back.

use super::*;

const OLD_GRANT: &str = "INSERT OR REPLACE INTO lease (name, owner, token, granted_at, expires_at, broken, identity, proof) \
     VALUES ('job', zeroblob(16), 1, 1, 2, 0, '{}', NULL)";
const OLD_BREAK: &str = "UPDATE lease SET broken = 1 WHERE name = 'job'";
const OLD_FREE: &str = "DELETE FROM lease WHERE name = 'job'";

fn asking(share: &str, ttl_ns: u64) -> AcquireStep {
    AcquireStep { share: share.parse().unwrap(), ..ask(owner(), ttl_ns) }
}

/// The proof of a process that has gone.
fn dead() -> std::sync::Arc<str> {
    let ours = Proof::of(&BoundTo::ThisProcess, &Machine::this().unwrap()).unwrap();
    write_proof(&ours).replace("\"start\":", "\"start\":1").into()
}

impl Store {
    fn enters(&mut self, ask: &AcquireStep) -> bool {
        self.step(|tables| tables.acquire(ask)).is_ok()
    }

    fn take(&mut self, share: &str, ttl_ns: u64) -> (OwnerId, Granted) {
        let ask = asking(share, ttl_ns);
        (ask.owner, self.step(|tables| tables.acquire(&ask)).unwrap())
    }

    fn renews(&mut self, owner: OwnerId) -> bool {
        self.step(|tables| tables.prolong(&job(), owner, LONG_NS)).is_some()
    }

    fn holders(&mut self) -> Vec<crate::HolderInfo> {
        self.step(|tables| tables.holders(&job(), usize::MAX))
    }

    fn run(&self, text: &str) {
        self.tables.db.execute_batch(text).unwrap();
    }

    /// The end and the proof by which the first release decides whether the name is free.
    fn old_view(&self) -> Option<(u64, Option<String>)> {
        let text = "SELECT expires_at, proof FROM lease WHERE name = 'job'";
        self.tables.db.query_row(text, [], |row| Ok((unsigned(row.get(0)?), row.get(1)?))).ok()
    }
}

#[test]
fn the_first_release_sees_one_lease_that_ends_with_the_longest_share() {
    let mut store = Store::new();
    let (long, longer) = store.take("shared", DAY_NS);
    let (short, _) = store.take("shared", SHORT_NS);
    assert_eq!(store.old_view(), Some((longer.ends, None)));
    let ends = store.prolong(short, LONG_NS);
    assert_eq!(store.old_view(), Some((longer.ends, None)));
    let old_release = "DELETE FROM lease WHERE name = 'job' AND owner IN (?1, ?2)";
    assert_eq!(store.tables.db.execute(old_release, [long.as_bytes(), short.as_bytes()]), Ok(0));
    store.step(|tables| tables.release(&job(), long, None));
    assert_eq!(store.old_view(), Some((ends, None)));
    let ends = store.prolong(short, DAY_NS);
    assert_eq!(store.old_view(), Some((ends, None)));
    store.step(|tables| tables.release(&job(), short, None));
    assert_eq!(store.old_view(), None);
}

#[test]
fn shares_whose_row_the_first_release_has_taken_never_count_again() {
    for text in [OLD_FREE, OLD_GRANT] {
        let mut store = Store::new();
        let (lost, _) = store.take("2/2", LONG_NS);
        store.run(text);
        assert!(!store.renews(lost) && store.holders().is_empty(), "{text}");
        store.take("1/3", LONG_NS);
        assert!(!store.renews(lost), "{text}");
        assert_eq!(store.holders().len(), 1, "{text}");
        store.run(OLD_FREE);
        assert_eq!(store.step(Tables::prune), 1, "{text}");
    }
}

#[test]
fn a_break_by_the_first_release_breaks_every_share_but_no_later_one() {
    let mut store = Store::new();
    let broken = [store.take("1/3", LONG_NS).0, store.take("1/3", LONG_NS).0];
    store.run(OLD_BREAK);
    let (later, _) = store.take("1/3", SHORT_NS);
    assert!(broken.iter().all(|owner| !store.renews(*owner)));
    assert!(store.renews(later));
    assert!(!store.enters(&asking("1/3", LONG_NS)), "broken permits count until they end");
}

#[test]
fn the_first_reader_wakes_those_whom_the_first_release_did_not() {
    let mut store = Store::new();
    store.take("exclusive", LONG_NS);
    let queue =
        ["shared", "shared", "shared", "exclusive", "shared"].map(|share| store.join(share));
    store.run(OLD_FREE);
    assert!(store.enters(&queue[0]));
    assert_eq!(store.woken(), [queue[1].owner, queue[2].owner, queue[3].owner]);
    assert!(!store.enters(&queue[4]), "it has passed a writer");
    // The writer leaves as the first release does, which wakes nobody while the name is held.
    store.run("DELETE FROM waiter WHERE share IS NULL");
    let waiting = store.step(|tables| tables.tick(queue[4].queued.as_ref().unwrap()));
    assert!(waiting.next.contains(&queue[4].owner));
}

#[test]
fn a_dead_holder_or_waiter_fixes_no_number_of_permits() {
    let mut store = Store::new();
    assert!(store.enters(&AcquireStep { proof: Some(dead()), ..asking("1/4", LONG_NS) }));
    let (holder, _) = store.take("2/2", LONG_NS);
    store.step(|tables| tables.release(&job(), holder, None));
    store.take("exclusive", LONG_NS);
    store.join("1/4");
    store.tables.begin(1).unwrap();
    let refused = store.tables.step(|tables| tables.acquire(&asking("1/2", LONG_NS)));
    assert!(matches!(refused, Err(LocalError::OtherTotal(4))), "{refused:?}");
    store.tables.db.execute("UPDATE peer SET proof = ?1", [dead()]).unwrap();
    assert!(!store.enters(&asking("1/2", LONG_NS)));
}

#[test]
fn a_list_fills_its_page_past_names_whose_readers_are_dead() {
    let mut store = Store::new();
    for (name, proof) in [("a", Some(dead())), ("b", None), ("b", None), ("c", None), ("d", None)] {
        let name = name.parse().unwrap();
        assert!(store.enters(&AcquireStep { name, proof, ..asking("shared", LONG_NS) }));
    }
    let listed = store.step(|tables| tables.list("", 2));
    assert_eq!(listed.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>(), ["b", "c"]);
}

#[test]
fn a_late_release_or_break_spares_renewed_and_later_shares() {
    let mut store = Store::new();
    let ((renewed, held), (broken, _)) =
        (store.take("shared", SHORT_NS), store.take("shared", LONG_NS));
    let seen = store.step(|tables| tables.grants(&job(), None));
    let ends = store.prolong(renewed, LONG_NS);
    let (later, _) = store.take("shared", LONG_NS);
    let late = store.step(|tables| tables.release(&job(), renewed, Some(held.ends)));
    assert_eq!(late, Ended::Renewed(ends));
    let late = store.step(|tables| tables.break_grants(&job(), &seen, Break::Now));
    assert_eq!(late.earliest.unwrap().owner, broken.short());
    assert_eq!(late.renewed.into_values().collect::<Vec<_>>(), [ends]);
    assert!(store.renews(renewed) && store.renews(later) && !store.renews(broken));
}

#[test]
fn after_a_reboot_no_share_ends_later_than_its_ttl_from_now() {
    let mut store = Store::new();
    let ((kept, _), (future, _)) = (store.take("1/2", LONG_NS), store.take("1/2", LONG_NS));
    store.prolong(kept, LONG_NS);
    let renewed = "counted_from = counted_from + BY, expires_at = expires_at + BY";
    store.set_clock_back(DAY_NS, renewed);
    store.run(&format!("UPDATE share SET {}", renewed.replace("BY", &DAY_NS.to_string())));
    let text = "UPDATE share SET granted_at = granted_at + ?1 WHERE owner = ?2";
    store.tables.db.execute(text, params![signed(DAY_NS), future.as_bytes()]).unwrap();
    let holders = store.holders();
    assert_eq!(holders.iter().map(|holder| &holder.owner).collect::<Vec<_>>(), [&kept.short()]);
    let (_, ends) = store.current_grant().unwrap();
    assert!(ends <= now() + LONG_NS);
    assert_eq!(store.old_view(), Some((ends, None)));
    store.take("1/2", LONG_NS);
}
