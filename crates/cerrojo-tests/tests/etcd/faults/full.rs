//! A cluster whose space is used up.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cerrojo::{
    Break, ErrorKind,
    backend::etcd::Writes,
    clock,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{
    LONG, Outcome,
    consensus::{ENDLESS_MS, Servers},
    goes_on, is_lost, kind, millis, named, soon, ttl, until,
    waiter::NAME,
};
use libtest_mimic::Trial;
use tokio::task::JoinSet;

use super::site::{Locks, Server, Site, Sites, builder, connect, etcdctl};

/// The server's quota, in bytes.
const ROOM: usize = 4 << 20;
const PIECE: usize = 16 << 10;
const AT_ONCE: usize = 60;
const SERVERS_MAX: usize = 10;

pub(crate) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.of(name, with_little_room, proof);
        self::what_was_written_without_room_is_never_told_as_not_done,
        self::without_room_locks_are_kept_handed_over_and_released,
        self::without_room_a_waiter_gets_no_shorter_ttl_and_lets_the_next_one_in,
        self::without_room_a_waiter_that_asks_again_keeps_its_place,
    ]
}

fn with_little_room() -> io::Result<Server> {
    // With small batches, the server soon notices that it is full.
    builder()
        .option("quota-backend-bytes", &ROOM.to_string())
        .option("backend-batch-limit", "1")
        .start()
}

/// A member writes first, and checks its quota afterwards. Sometimes it refuses beforehand, so several servers are
/// tried.
// Proves: unknown-outcome
async fn what_was_written_without_room_is_never_told_as_not_done(mut site: Site) -> Outcome {
    for _ in 0..SERVERS_MAX {
        if written_without_room(&site).await? > 0 {
            return Ok(());
        }
        site = Site::on(Arc::new(Servers::One(with_little_room()?)));
    }
    Err("no server has written anything without room".into())
}

/// Fills the server, and returns how many writes were done although they failed.
async fn written_without_room(site: &Site) -> Outcome<usize> {
    let store = connect(&site.url("")).await?;
    let locks = Locks::new(store.clone());
    let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let held = store.held_key(&guard).await?;
    let (mut refused, mut number) = (Vec::new(), 0);
    while refused.is_empty() {
        let mut writing = JoinSet::new();
        for _ in 0..AT_ONCE {
            number += 1;
            let (held, key) = (held.clone(), format!("{}/data/{number}", site.root));
            writing.spawn(async move {
                let written = held.write(Writes::new().put(&key, vec![b'x'; PIECE])).await;
                (key, kind(written))
            });
        }
        refused = writing.join_all().await;
        refused.retain(|(_, kind)| kind.is_some());
    }
    let keys = etcdctl(
        &site.servers,
        &["get", "--prefix", "--keys-only", &format!("{}/data/", site.root)],
    )?;
    let done: Vec<_> = refused.iter().filter(|(key, _)| keys.lines().any(|it| it == key)).collect();
    assert!(done.iter().all(|(_, kind)| *kind == Some(ErrorKind::Indeterminate)), "{done:?}");
    // A release needs no space.
    guard.release().await?;
    Ok(done.len())
}

/// Writes until the server raises its alarm. From then on it refuses every plain write.
async fn fill(site: &Site) -> Outcome {
    let (key, value) = (format!("{}/data", site.root), "x".repeat(100_000));
    until("a full server", async || {
        while etcdctl(&site.servers, &["put", &key, &value]).is_ok() {}
        Ok(etcdctl(&site.servers, &["alarm", "list"])?.contains("NOSPACE"))
    })
    .await
}

/// Some versions refuse every transaction when they are full, even one that only reads or deletes.
// Proves: short-outage
async fn without_room_locks_are_kept_handed_over_and_released(site: Site) -> Outcome {
    let (holder, other) = (site.locks().await?, site.locks().await?);
    let standing = holder.acquire("standing").ttl(ttl(ENDLESS_MS)).await?;
    let (name, owner) = (standing.name().clone(), standing.owner());
    standing.detach().await?;
    let held = holder.acquire(NAME).ttl(ttl(6_000)).await?;
    let [broken, kept] = ["broken", "kept"].map(|name| other.acquire(name).ttl(ttl(ENDLESS_MS)));
    let (broken, kept) = (broken.await?, kept.await?);
    let waiter =
        tokio::spawn(async move { other.acquire(NAME).ttl(ttl(6_000)).wait(LONG * 2).await });
    site.until_queued(2).await?;
    fill(&site).await?;
    goes_on(&held).await?;
    held.release().await?;
    let next = soon("the next", waiter).await???;
    goes_on(&next).await?;
    let newcomer = site.locks().await?;
    assert_eq!(newcomer.list(None, 10).await?.len(), 4);
    newcomer.renew(&name, owner, ttl(ENDLESS_MS)).await?;
    let ends_in = newcomer.holder(&name).await?.and_then(|holder| holder.ends_in);
    assert!(ends_in > Some(ttl(ENDLESS_MS - 8_000).get()), "{ends_in:?}");
    // A lock with a live guard cannot be renewed by owner id now, but its keeper renews it anyway.
    let needless = newcomer.renew(kept.name(), kept.owner(), ttl(ENDLESS_MS)).await;
    assert_eq!(kind(needless), Some(ErrorKind::Indeterminate));
    newcomer.break_lock(broken.name(), Break::Now).await?;
    is_lost(&broken).await?;
    newcomer.release(kept.name(), kept.owner()).await?;
    newcomer.release(&name, owner).await?;
    next.release().await?;
    assert_eq!(newcomer.list(None, 10).await?.len(), 0);
    Ok(())
}

/// A move that happens to be in a batch gets through, since etcd does not count the writes of nested transactions. So several
/// servers are tried.
async fn without_room_a_waiter_gets_no_shorter_ttl_and_lets_the_next_one_in(
    mut site: Site,
) -> Outcome {
    for _ in 0..SERVERS_MAX {
        if turns_of_long_waiters(&site).await? == 0 {
            return Ok(());
        }
        site = Site::on(Arc::new(Servers::One(with_little_room()?)));
    }
    Err("on every server, a waiter has moved without room".into())
}

/// The entries of the first two waiters are on short leases, and cannot move to longer ones. Returns how many got the lock anyway.
async fn turns_of_long_waiters(site: &Site) -> Outcome<usize> {
    let turns = Arc::new(AtomicUsize::new(0));
    let held = site.locks().await?.acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let take_turn = |locks: Locks| {
        let turns = Arc::clone(&turns);
        tokio::spawn(async move {
            let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(LONG * 2).await?;
            assert_eq!(guard.ttl(), ttl(ENDLESS_MS));
            turns.fetch_add(1, Ordering::AcqRel);
            guard.release().await
        })
    };
    let first = take_turn(site.locks().await?);
    site.until_queued(2).await?;
    // This client has both sessions in use. So it knows that its move has failed, and its short session lives on.
    let proxy = Proxy::start(site.ports()[0])?;
    let store = connect(&site.url_at(&[proxy.port()], "")).await?;
    let used = Locks::new(store.clone());
    let _long = used.acquire("long").ttl(ttl(ENDLESS_MS)).await?;
    let _short = used.acquire("short").ttl(ttl(6_000)).await?;
    let second = take_turn(used);
    site.until_queued(3).await?;
    let other = site.locks().await?;
    let third =
        tokio::spawn(async move { other.acquire(NAME).ttl(ttl(6_000)).wait(LONG * 2).await });
    site.until_queued(4).await?;
    fill(site).await?;
    // Only a write can void a request whose outcome is unknown.
    proxy.hold(Direction::ToClient)?;
    let lost = Request::new("lost".parse()?, ttl(6_000));
    assert!(clock::within(millis(200), store.acquire(&lost)).await.is_err());
    proxy.heal()?;
    held.release().await?;
    let next = soon("the next", third).await???;
    for waiter in [first, second] {
        waiter.abort();
        match waiter.await {
            Ok(turn) => turn?,
            Err(ended) => assert!(ended.is_cancelled(), "{ended}"),
        }
    }
    goes_on(&next).await?;
    next.release().await?;
    site.until_queued(0).await?;
    Ok(turns.load(Ordering::Acquire))
}

/// The keeper asks again in the same way after a call has failed.
async fn without_room_a_waiter_that_asks_again_keeps_its_place(site: Site) -> Outcome {
    let held = site.locks().await?.acquire(NAME).ttl(ttl(6_000)).await?;
    let proxy = Proxy::start(site.ports()[0])?;
    let store = connect(&site.url_at(&[proxy.port()], "")).await?;
    let request = Request::new(NAME.parse()?, ttl(6_000)).with_wait(LONG * 2);
    let waiter = tokio::spawn({
        let (store, request) = (store.clone(), request.clone());
        async move { store.acquire(&request).await }
    });
    site.until_queued(2).await?;
    let other = site.locks().await?;
    let behind =
        tokio::spawn(async move { other.acquire(NAME).ttl(ttl(6_000)).wait(LONG * 2).await });
    site.until_queued(3).await?;
    fill(&site).await?;
    proxy.refuse()?;
    proxy.reset()?;
    assert!(soon("a failed call", waiter).await??.is_err());
    proxy.heal()?;
    let waiter = tokio::spawn(async move {
        loop {
            match store.acquire(&request).await {
                Err(_) => clock::sleep(millis(10)).await,
                Ok(acquired) => return acquired,
            }
        }
    });
    goes_on(&held).await?;
    assert!(!waiter.is_finished());
    held.release().await?;
    let Acquired::Granted(mut lease) = soon("the grant", waiter).await?? else {
        return Err("refused".into());
    };
    assert!(!behind.is_finished());
    lease.release().await?;
    Ok(soon("the next", behind).await???.release().await?)
}
