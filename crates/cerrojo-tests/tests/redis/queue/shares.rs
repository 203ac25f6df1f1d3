//! Readers and permits: their keys, and what clients of an earlier version do to them.

use cerrojo::{Break, ErrorKind, LockName, OwnerId, Share};
use cerrojo_tests::{LONG, Outcome, eventually, kind, queue::QueueSite, ttl, waiter::NAME};
use tokio::task::JoinHandle;

use super::{
    scripts::HAND_OVER,
    site::{Held, LOCK, Locks, QUEUE, Site, WANTS},
};

const SHARES: &str = "cerrojo:{a}:shares";
const ENDS: &str = "cerrojo:{a}:ends";

fn name() -> LockName {
    NAME.parse().unwrap()
}

async fn reader(locks: &Locks, ttl_ms: u64) -> cerrojo::Result<Held> {
    locks.try_acquire(NAME).shared().ttl(ttl(ttl_ms)).await
}

/// One more in the queue, which then has `count`.
async fn waiting_reader(site: &Site, count: i64) -> Outcome<JoinHandle<cerrojo::Result<Held>>> {
    let locks = site.locks().await?;
    let waiter = tokio::spawn(async move { locks.acquire(NAME).shared().wait(LONG).await });
    site.until_waiting(count).await?;
    Ok(waiter)
}

async fn is_renewed(locks: &Locks, guard: &Held) -> Outcome<bool> {
    match kind(locks.renew(&name(), guard.owner(), ttl(60_000)).await) {
        None => Ok(true),
        Some(ErrorKind::Lost) => Ok(false),
        Some(other) => Err(format!("{other:?}").into()),
    }
}

// Proves: clean-up
pub(crate) async fn shares_have_keys_that_end_with_the_longest(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let (short, long) = (reader(&locks, 60_000).await?, reader(&locks, 600_000).await?);
    for key in [LOCK, SHARES, ENDS] {
        assert!(site.number(&["PTTL", key])? > 60_000, "{key}");
    }
    assert_eq!(locks.list(None, 10).await?.len(), 1);
    long.release().await?;
    for key in [LOCK, SHARES, ENDS] {
        assert!((1..=61_000).contains(&site.number(&["PTTL", key])?), "{key}");
    }
    short.release().await?;
    assert_eq!(site.number(&["DBSIZE"])?, 0);
    Ok(())
}

/// In a foreign format, clients with different prefixes share the lock's key, and its value does not say whose group it is.
// Proves: other-clients
pub(crate) async fn shares_that_have_ended_do_not_free_the_group_of_another_prefix(
    site: Site,
) -> Outcome {
    let ours = site.locks_with("format=redis-py&prefix=ours").await?;
    let theirs = site.locks_with("format=redis-py&prefix=theirs").await?;
    let _ended = reader(&ours, 600_000).await?;
    let end_it = "local shares = redis.call('KEYS', '*:shares')[1] \
        local head = string.gsub(redis.call('HGET', shares, 'group'), '%d+$', '1') \
        redis.call('HSET', shares, 'group', head) \
        return redis.call('DEL', KEYS[1])";
    assert_eq!(site.number(&["EVAL", end_it, "1", NAME])?, 1);
    let live = reader(&theirs, 600_000).await?;
    assert_eq!(kind(ours.try_acquire(NAME).await), Some(ErrorKind::Contended));
    Ok(live.release().await?)
}

// Proves: other-clients
pub(crate) async fn shares_follow_a_hand_over_by_an_earlier_version(site: Site) -> Outcome {
    site.hold_silently(60_000).await?;
    let (first, second) = (waiting_reader(&site, 1).await?, waiting_reader(&site, 2).await?);
    let of_first = "redis.call('ZREM', KEYS[2], owner) redis.call('HDEL', KEYS[3], owner)";
    let hand_over = HAND_OVER.replace("redis.call('DEL', KEYS[2], KEYS[3])", of_first);
    assert_eq!(site.number(&["EVAL", &hand_over, "3", LOCK, QUEUE, WANTS])?, 1);
    let (first, second) = (first.await??, second.await??);
    let holders = site.locks().await?.holders(NAME).await?;
    assert_eq!(holders.iter().map(|holder| holder.share).collect::<Vec<_>>(), [Share::Shared; 2]);
    first.release().await?;
    assert!(site.hold_silently(60_000).await.is_err(), "free beside a reader");
    Ok(second.release().await?)
}

// Proves: other-clients
pub(crate) async fn shares_that_an_earlier_version_handed_over_stay_shares_in_a_batch(
    site: Site,
) -> Outcome {
    let (locks, owner, long) = (site.locks().await?, OwnerId::random(), ttl(60_000));
    let (other, name) = (locks.acquire("other").await?, name());
    let value = format!("{} 1 shared [null,null,null]", owner.to_hex());
    site.number(&[
        "EVAL",
        "redis.call('SET', KEYS[1], ARGV[1], 'PX', 60000) return 1",
        "1",
        LOCK,
        &value,
    ])?;
    // The first renewals go alone, and the others follow them together.
    let plain = (0..24).map(|_| locks.renew(other.name(), other.owner(), long));
    let renewals = plain.chain([locks.renew(&name, owner, long)]);
    let reader = futures_util::future::join_all(renewals).await.pop().unwrap()?;
    assert_eq!(reader.share(), Share::Shared);
    Ok(())
}

// Proves: other-clients
pub(crate) async fn shares_end_with_a_break_by_an_earlier_version(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let old = reader(&locks, 60_000).await?;
    // At expiry.
    site.ask(&["SETRANGE", LOCK, "32", "!"])?;
    assert!(!is_renewed(&locks, &old).await?);
    assert!(locks.holder(&name()).await?.ok_or("nobody holds it")?.broken);
    assert_eq!(kind(reader(&locks, 60_000).await), Some(ErrorKind::Contended));
    // Now. The shares stay behind, and the next readers do not bring them back.
    site.free_by_hand().await?;
    let new = reader(&locks, 60_000).await?;
    assert!(!is_renewed(&locks, &old).await?);
    assert_eq!(locks.holders(NAME).await?.len(), 1);
    assert_eq!(kind(old.release().await), Some(ErrorKind::Lost));
    Ok(new.release().await?)
}

pub(crate) async fn shares_that_are_evicted_let_nobody_in(site: Site) -> Outcome {
    let locks = site.locks().await?;
    for key in [SHARES, ENDS] {
        let guard = reader(&locks, 60_000).await?;
        site.ask(&["DEL", key])?;
        assert!(!is_renewed(&locks, &guard).await?);
        assert_eq!(kind(reader(&locks, 60_000).await), Some(ErrorKind::Contended));
        assert!(site.hold_silently(60_000).await.is_err(), "free beside a reader");
        locks.break_lock(&name(), Break::Now).await?.ok_or("nobody held it")?;
    }
    Ok(())
}

pub(crate) async fn shares_do_not_wait_behind_a_writer_that_has_died(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let _first = reader(&locks, 60_000).await?;
    site.ask(&["ZADD", QUEUE, "1", "dead"])?;
    site.ask(&["HSET", WANTS, "dead", "9999999999999 9999999999999 1000 0 unheard []"])?;
    let _second = reader(&locks, 60_000).await?;
    assert_eq!(site.waiting().await?, 0);
    Ok(())
}

// Proves: short-outage
pub(crate) async fn shares_go_on_though_the_memory_is_full(site: Site) -> Outcome {
    let (locks, other) = (site.locks().await?, site.locks().await?);
    let mut writer = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let waiter = waiting_reader(&site, 1).await?;
    site.ask(&["CONFIG", "SET", "maxmemory", "500kb"])?;
    writer.downgrade().await?;
    let entered = waiter.await??;
    eventually("a renewal", || Ok(entered.renewals() > 0)).await?;
    assert!(is_renewed(&other, &writer).await?);
    assert_eq!(kind(reader(&other, 60_000).await), Some(ErrorKind::Unavailable));
    other.break_lock(&name(), Break::AtExpiry).await?.ok_or("nobody held it")?;
    writer.release().await?;
    entered.release().await?;
    assert_eq!(site.number(&["DBSIZE"])?, 0);
    Ok(())
}
