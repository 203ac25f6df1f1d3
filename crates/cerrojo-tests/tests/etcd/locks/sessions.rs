//! The etcd leases of locks: how they are renewed and ended, and how an entry moves between them.

use cerrojo::{
    AnyLocker, Deadline, Instant, LeaseState, Locker, Options,
    backend::etcd::{Entry, Etcd},
    sessions::{Session, SessionEnd, SessionStore},
    spi::{Backend, Inspect, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{
    LONG, Outcome, batched_renewals, connected,
    consensus::{forks, round_trips},
    eventually, millis, ttl,
};
use futures_util::future::try_join_all;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::site::{NAME, Site};
use crate::faults;

pub(crate) async fn the_url_alone_opens_a_fenced_store(site: Site) -> Outcome {
    let url = site.url();
    match connected(|| cerrojo::connect(&url, Options::default())).await? {
        AnyLocker::Fenced(locks) => Ok(locks.acquire(NAME).await?.release().await?),
        _ => Err("etcd is not fenced".into()),
    }
}

/// A new leader does not restart such a TTL. So a read that is sent beside the heartbeat would prove nothing.
pub(crate) async fn the_heartbeat_of_a_ttl_that_may_have_checkpoints_is_confirmed_after_it(
    site: faults::site::Site,
) -> Outcome {
    assert_eq!(round_trips::after_a_pause(&site, ttl(301_000), 2).await?, 2);
    Ok(())
}

/// No etcd grants less than it is asked for, so a relay asks for less.
pub(crate) async fn a_lease_that_is_shorter_than_asked_for_is_refused(site: Site) -> Outcome {
    let (relay, server) = (TcpListener::bind("127.0.0.1:0").await?, site.server.port());
    let url = format!("etcd://{}/{}", relay.local_addr()?, site.prefix);
    tokio::spawn(async move {
        while let Ok((client, _)) = relay.accept().await {
            tokio::spawn(ask_for_7_s_instead_of_77(client, server));
        }
    });
    let store = connected(|| Etcd::connect(&url)).await?;
    let request = |ms| Ok::<_, cerrojo::Error>(Request::new(NAME.parse()?, ttl(ms)));
    let error = store.acquire(&request(77_000)?).await.err().ok_or("it was granted")?;
    assert!(format!("{error:?}").contains("the TTL of the lease is out of range"), "{error:?}");
    assert_eq!(site.queue()?.len(), 0);
    let _granted = store.acquire(&request(78_000)?).await?;
    assert_eq!(lease(&site, NAME)?.0, 78);
    Ok(())
}

async fn ask_for_7_s_instead_of_77(mut client: TcpStream, port: u16) -> io::Result<()> {
    // The header of a gRPC message of 2 bytes, and the tag of its field `TTL`.
    const BEFORE_TTL: [u8; 6] = [0, 0, 0, 0, 2, 8];
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    let ((mut requests, mut to_client), (mut answers, mut to_server)) =
        (client.split(), server.split());
    let change_requests = async {
        let (mut recent, mut chunk) = ([u8::MAX; 6], Vec::new());
        while requests.read_buf(&mut chunk).await? > 0 {
            for byte in &mut chunk {
                if recent == BEFORE_TTL && *byte == 77 {
                    *byte = 7;
                }
                recent.rotate_left(1);
                recent[5] = *byte;
            }
            to_server.write_all(&chunk).await?;
            chunk.clear();
        }
        to_server.shutdown().await
    };
    tokio::try_join!(change_requests, io::copy(&mut answers, &mut to_client)).map(drop)
}

/// Each call uses a new locker, as `cerrojo renew` and `cerrojo release` do.
pub(crate) async fn a_lock_that_is_renewed_or_released_by_its_owner_id_leaves_no_lease(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    locks.close(Deadline::after(LONG)).await?;
    let leases = || {
        let keys = format!("{}!session/", site.prefix);
        let said = site.server.etcdctl(&["get", "--prefix", "--keys-only", &keys])?;
        Ok::<_, std::io::Error>(said.lines().filter(|key| !key.is_empty()).count())
    };
    for _ in 0..2 {
        let (_, locks) = site.locks().await?;
        locks.renew(&name, owner, ttl(60_000)).await?;
        locks.close(Deadline::after(LONG)).await?;
        assert_eq!((leases()?, site.queue()?.len()), (1, 1));
    }
    let (_, locks) = site.locks().await?;
    locks.release(&name, owner).await?;
    locks.close(Deadline::after(LONG)).await?;
    assert_eq!(leases()?, 0);
    Ok(())
}

/// A release reads the oldest entries first, and only then the whole queue.
pub(crate) async fn each_of_many_readers_is_released_by_its_owner_id(site: Site) -> Outcome {
    let ((_, readers), (_, other)) = (site.locks().await?, site.locks().await?);
    let mut guards = Vec::new();
    for _ in 0..12 {
        guards.push(readers.acquire(NAME).shared().await?);
    }
    while let Some(youngest) = guards.pop() {
        other.release(youngest.name(), youngest.owner()).await?;
        assert_eq!(site.queue()?.len(), guards.len());
    }
    Ok(())
}

/// An entry that has moved still has the first session's lease id in its key.
pub(crate) async fn a_session_withdraws_only_its_own_entries(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    let open = || store.store().open(ttl(60_000), SessionEnd::Closed);
    let (first, second) = (open().await?, open().await?);
    let request = Request::new(NAME.parse()?, ttl(60_000));
    let (name, owner) = (request.name(), request.owner());
    assert!(first.enter(&request).await?.is_some());
    assert!(second.adopt(name, owner).await?.is_some());
    assert!(!first.withdraw(name, owner).await?);
    assert_eq!(site.queue()?.len(), 1);
    assert!(second.withdraw(name, owner).await?);
    assert_eq!(site.queue()?.len(), 0);
    Ok(())
}

/// These calls share batches, in which etcd checks all conditions before it makes any change.
pub(crate) async fn an_entry_is_either_moved_or_removed(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    let open = || store.store().open(ttl(60_000), SessionEnd::Closed);
    let (first, second) = (open().await?, open().await?);
    let enter = async |number| -> Outcome<_> {
        let request = Request::new(format!("job/{number}").parse()?, ttl(60_000));
        Ok(first.enter(&request).await?.ok_or("the lock is taken")?.0)
    };
    let entries = try_join_all((0..200).map(enter)).await?;
    // Otherwise the moves would wait until the session has its key.
    second.enter(&Request::new(NAME.parse()?, ttl(60_000))).await?;
    let (first, second) = (&first, &second);
    let race = |entry: Entry| async move {
        let mut moved = entry.clone();
        tokio::try_join!(biased; second.take(&mut moved), first.leave(&entry))
    };
    let outcomes = try_join_all(entries.into_iter().map(race)).await?;
    assert_eq!(outcomes.iter().filter(|(moved, removed)| moved == removed).count(), 0);
    let moved = outcomes.iter().filter(|(moved, _)| *moved).count();
    assert_eq!(store.list(None, 1_000).await?.len(), moved + 1);
    Ok(())
}

/// The renewal's new lease is already old when the lock moves to it, and the holder has sent heartbeats meanwhile.
pub(crate) async fn a_slow_renewal_by_the_owner_id_leaves_the_holder_its_whole_ttl(
    site: Site,
) -> Outcome {
    let (way, slow) = (Proxy::start(site.server.port())?, Proxy::start(site.server.port())?);
    let by = async |proxy: &Proxy| {
        let url = format!("etcd://{}/{}?call_limit_ms=8000", proxy.address(), site.prefix);
        connected(|| Etcd::connect(&url)).await
    };
    let (holder, renewer) = (Locker::new(by(&way).await?), by(&slow).await?);
    let guard = holder.acquire(NAME).ttl(ttl(6_000)).await?;
    slow.delay(Direction::ToServer, millis(1_500))?;
    renewer.renew(&NAME.parse()?, guard.owner(), ttl(6_000)).await?;
    way.hold(Direction::ToServer)?;
    way.hold(Direction::ToClient)?;
    let next = site.locks().await?.1.acquire(NAME).wait(LONG).await?;
    assert_eq!(guard.state(), LeaseState::Lost, "two at once");
    Ok(next.release().await?)
}

#[allow(clippy::unused_async, reason = "as the other tests")]
pub(crate) async fn a_child_that_was_forked_after_a_connect_connects_again(site: Site) -> Outcome {
    assert_eq!(forks::connect_again(&site.url())?, "granted");
    Ok(())
}

pub(crate) async fn each_of_many_renewals_has_its_own_answer(site: Site) -> Outcome {
    let ((store, _), (others, _)) = (site.locks().await?, site.locks().await?);
    batched_renewals::each_of_many_renewals_has_its_own_answer(store, others).await
}

pub(crate) async fn a_renewal_that_is_given_up_takes_no_other_along(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    batched_renewals::a_renewal_that_is_given_up_takes_no_other_along(store).await
}

/// The TTL of the lock's lease in etcd and what is left of it, in seconds.
fn lease(site: &Site, name: &str) -> Outcome<(u64, u64)> {
    let number = |fields: &str, field: &str| -> Outcome<u64> {
        let field = format!("\"{field}\" : ");
        Ok(fields.lines().find_map(|line| line.strip_prefix(&field)).ok_or(fields)?.parse()?)
    };
    let queue = format!("{}{name}/", site.prefix);
    let key = site.server.etcdctl(&["get", "--prefix", &queue, "--write-out=fields"])?;
    let id = format!("{:x}", number(&key, "Lease")?);
    let lease = site.server.etcdctl(&["lease", "timetolive", &id, "--write-out=fields"])?;
    Ok((number(&lease, "GrantedTTL")?, number(&lease, "TTL")?))
}

// Proves: detached-lease
pub(crate) async fn a_shorter_renewal_or_resume_does_not_restart_the_longer_ttl(
    site: Site,
) -> Outcome {
    let (_, locks) = site.locks().await?;
    let detached = async |name: &str| -> Outcome<_> {
        let guard = locks.acquire(name).ttl(ttl(600_000)).await?;
        let lease = (guard.name().clone(), guard.owner());
        guard.detach().await?;
        Ok(lease)
    };
    let (resumed, renewed) = (detached("resumed").await?, detached("renewed").await?);
    eventually("an older lease", || Ok(lease(&site, "renewed")?.1 < 598)).await?;

    locks.renew(&renewed.0, renewed.1, ttl(4_000)).await?;
    let (granted, left) = lease(&site, "renewed")?;
    assert!(granted == 600 && (300..598).contains(&left), "{left} s of {granted} s are left");
    locks.renew(&renewed.0, renewed.1, ttl(598_000)).await?;
    assert_eq!(lease(&site, "renewed")?.0, 598);
    let guard = locks.resume(&resumed.0, resumed.1, ttl(598_000)).await?;
    assert_eq!(lease(&site, "resumed")?.0, 598);

    // A keeper relies on a whole TTL from each heartbeat, which leaves no trace.
    locks.renew(guard.name(), guard.owner(), ttl(4_000)).await?;
    assert_eq!(lease(&site, "resumed")?.0, 598);
    Ok(guard.release().await?)
}

/// The holder's session is older than the promise, but not old enough for a routine heartbeat.
// Proves: detached-lease
pub(crate) async fn a_resume_into_an_older_session_does_not_shorten_the_lease(
    site: Site,
) -> Outcome {
    let ((_, holder), (_, script)) = (site.locks().await?, site.locks().await?);
    let older = holder.acquire("older").ttl(ttl(600_000)).await?;
    eventually("an older session", || Ok(lease(&site, "older")?.1 < 597)).await?;
    let guard = script.acquire("job").ttl(ttl(600_000)).await?;
    let (name, owner, detached_at) = (guard.name().clone(), guard.owner(), Instant::now());
    guard.detach().await?;
    let resumed = holder.resume(&name, owner, ttl(600_000)).await?;
    // etcd rounds down.
    let (left, passed) = (lease(&site, "job")?.1 + 1, Instant::now().since(detached_at));
    assert!(left + passed.as_secs() + 1 >= 600, "{left} s are left after {passed:?}");
    resumed.release().await?;
    Ok(older.release().await?)
}
