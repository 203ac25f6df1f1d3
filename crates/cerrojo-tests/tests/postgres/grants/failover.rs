//! Another server continues the store: a standby that is promoted, with and without the latest grants, and a backup that is restored to a point in
//! time, or twice. Tokens jump by the timeline, or by the clock where that is the same.

use std::{sync::Arc, time::Duration};

use cerrojo::{
    Deadline, ErrorKind, Instant, LeaseState, LockName, Locker, OwnerId, clock, spi::Inspect,
};
use cerrojo_testbed::{PostgresServer, Proxy};
use cerrojo_tests::{LONG, Outcome, kind, soon, ttl, until};
use tokio::task::{JoinHandle, JoinSet};

use super::site::Site;
use crate::server::{Locks, OnServer, ROLE, connect, fast};

/// What a new timeline adds to tokens, at least.
const TIMELINE: u64 = 1 << 44;

/// A primary and its standby.
struct Pair {
    primary: Site,
    standby: PostgresServer,
}

impl Pair {
    async fn start() -> Outcome<Self> {
        let primary = Site::alone().await?;
        let standby = fast().standby_of(&primary.server).start()?;
        Ok(Self { primary, standby })
    }

    /// A locker that knows both.
    async fn locks(&self) -> Outcome<Locks> {
        let (one, other) = (self.primary.server.port(), self.standby.port());
        let words = format!(
            "host=127.0.0.1,127.0.0.1 port={one},{other} user={ROLE} dbname=app sslmode=disable table={}",
            self.primary.table
        );
        Ok(Locker::new(connect(&words).await?))
    }

    /// From now on nothing reaches the standby.
    async fn cut(&self) -> Outcome {
        self.standby.superuser_sql("ALTER SYSTEM SET primary_conninfo = ''")?;
        self.standby.superuser_sql("SELECT pg_reload_conf()")?;
        let receivers = "SELECT count(*) FROM pg_stat_wal_receiver";
        until("a standby that is cut off", async || {
            Ok(self.standby.superuser_sql(receivers)? == "0")
        })
        .await
    }

    fn fail_over(&self) -> Outcome {
        self.primary.server.stop()?;
        Ok(self.standby.promote()?)
    }
}

// Proves: short-outage
pub(crate) async fn holders_and_waiters_go_on_at_a_promoted_standby_and_tokens_jump(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    let (locks, others) = (pair.locks().await?, pair.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(30_000)).await?;
    let waiter: JoinHandle<_> =
        tokio::spawn(async move { others.acquire("a").ttl(ttl(30_000)).wait(LONG * 2).await });
    let observer = pair.primary.session().await?;
    until("a waiter", async || Ok(observer.waiting("a").await? == 1)).await?;
    let latest = locks.acquire("b").await?;
    let before = latest.token().get();
    latest.release().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    let (renewals, token) = (guard.renewals(), guard.token());
    until("a renewal", async || Ok(guard.renewals() > renewals)).await?;
    assert_ne!(guard.state(), LeaseState::Lost);
    assert!(!waiter.is_finished());
    guard.release().await?;
    let next = soon("the waiter", waiter).await???;
    assert!(next.token() > token);
    assert!(next.token().get() > before + TIMELINE);
    Ok(next.release().await?)
}

// Proves: rising-tokens
pub(crate) async fn tokens_jump_also_where_the_standby_lacked_the_latest_grants(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    let locks = pair.locks().await?;
    locks.acquire("a").await?.release().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.cut().await?;
    // A standby is told of 32 numbers of a sequence at a time.
    for _ in 0..50 {
        locks.acquire("a").await?.release().await?;
    }
    let forgotten = locks.acquire("a").ttl(ttl(6_000)).await?;
    pair.fail_over()?;
    let next = pair.locks().await?.acquire("a").wait(LONG).await?;
    assert!(next.token() > forgotten.token());
    // A forgotten holder learns it, and can do no harm where tokens are checked.
    clock::within(LONG, forgotten.lost()).await?;
    next.release().await?;
    // Clients that knew the old primary go on at the new one.
    Ok(locks.acquire("a").wait(LONG).await?.release().await?)
}

// Proves: rising-tokens
pub(crate) async fn tokens_jump_where_a_backup_is_restored_to_a_point_in_time(_: Site) -> Outcome {
    let site = Site::alone().await?;
    let locks = site.locks().await?;
    let early = locks.acquire("a").await?;
    let backup = site.server.back_up()?;
    early.release().await?;
    site.server.mark_restore_point("here")?;
    let mut tokens = Vec::new();
    for _ in 0..50 {
        let guard = locks.acquire("a").wait(LONG).await?;
        tokens.push(guard.token());
        guard.release().await?;
    }
    let gone = locks.acquire("never heard of").await?;
    site.server.stop()?;
    let server = Arc::new(fast().restored(&backup, "here").start()?);
    let there = Site { server, table: site.table.clone() };
    let restored = there.locks().await?;
    assert_eq!(restored.holder(gone.name()).await?, None);
    for name in ["a", "never heard of"] {
        let guard = restored.acquire(name).wait(LONG).await?;
        assert!(tokens.iter().chain([&gone.token()]).all(|token| guard.token() > *token));
        assert_eq!(guard.store_id(), gone.store_id());
        guard.release().await?;
    }
    Ok(())
}

/// As without an archive, where neither learns of the other's timeline.
// Proves: rising-tokens
pub(crate) async fn tokens_rise_where_a_backup_is_restored_twice_to_one_timeline(
    _: Site,
) -> Outcome {
    let site = Site::alone().await?;
    let backup = site.server.back_up()?;
    site.server.mark_restore_point("here")?;
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let server = Arc::new(fast().restored(&backup, "here").start()?);
        let there = Site { server, table: site.table.clone() };
        let locks = there.locks().await?;
        for _ in 0..50 {
            let guard = locks.acquire("a").wait(LONG).await?;
            tokens.push(guard.token().get());
            guard.release().await?;
        }
    }
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    assert!(tokens[99] - tokens[0] < TIMELINE, "not the same timeline");
    Ok(())
}

/// As where last night's dump is restored: the server is the same one, and has not been started since.
// Proves: rising-tokens
pub(crate) async fn tokens_rise_where_an_older_copy_of_the_database_takes_its_place(
    _: Site,
) -> Outcome {
    let site = Site::alone().await?;
    let locks = site.locks().await?;
    let guard = locks.acquire("a").await?;
    let store = guard.store_id();
    guard.release().await?;
    locks.close(Deadline::after(LONG)).await?;
    drop(locks);
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'client'";
    until("no session", async || Ok(site.server.superuser_sql(sessions)? == "0")).await?;
    // Nobody may be connected to what is copied.
    let copy = "\\c postgres\nCREATE DATABASE older TEMPLATE app";
    until("a copy", async || Ok(site.server.superuser_sql(copy).is_ok())).await?;
    let mut tokens = Vec::new();
    for url in [site.url(), site.url().replace("/app?", "/older?")] {
        let locks = Locker::new(connect(&url).await?);
        for _ in 0..20 {
            let guard = locks.acquire("a").wait(LONG).await?;
            assert_eq!(guard.store_id(), store);
            tokens.push(guard.token().get());
            guard.release().await?;
        }
    }
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    Ok(())
}

// Proves: one-holder
pub(crate) async fn a_lease_runs_for_its_ttl_at_a_promoted_standby_whose_clock_is_ahead(
    _: Site,
) -> Outcome {
    let primary = Site::alone().await?;
    let standby = fast().clock_skew().standby_of(&primary.server).start()?;
    standby.set_clock_nanos(8_000_000_000)?;
    let pair = Pair { primary, standby };
    let (locks, others) = (pair.locks().await?, pair.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(8_000)).await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    until("an answer of the new primary", async || {
        let refused = others.try_acquire("a").await.map(drop).unwrap_err();
        Ok(refused.kind() == ErrorKind::Contended)
    })
    .await?;
    let renewals = guard.renewals();
    until("a renewal", async || Ok(guard.renewals() > renewals)).await?;
    guard.release().await?;
    Ok(others.acquire("a").wait(LONG).await?.release().await?)
}

/// A lease that nobody keeps, as `--hold-at-least` leaves one. It has ended when this returns.
async fn ended_lease(locks: &Locks, name: &str) -> Outcome<(LockName, OwnerId)> {
    let guard = locks.acquire(name).ttl(ttl(3_000)).await?;
    let lease = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    until("its end", async || Ok(locks.holder(&lease.0).await?.is_none())).await?;
    Ok(lease)
}

async fn stays_ended(locks: &Locks, (name, owner): &(LockName, OwnerId)) -> Outcome {
    until("an answer", async || Ok(locks.holder(name).await.is_ok())).await?;
    assert_eq!(kind(locks.renew(name, *owner, ttl(3_000)).await), Some(ErrorKind::Lost));
    Ok(locks.try_acquire(name).await?.release().await?)
}

// Proves: owner-only
pub(crate) async fn a_lease_that_has_ended_does_not_come_back_with_a_restart(_: Site) -> Outcome {
    let pair = Pair::start().await?;
    let lease = ended_lease(&pair.locks().await?, "a").await?;
    pair.primary.server.restart()?;
    stays_ended(&pair.locks().await?, &lease).await
}

/// Otherwise a hold of 55 minutes would keep out the next hourly run.
// Proves: owner-only
pub(crate) async fn a_restart_lengthens_no_lease(_: Site) -> Outcome {
    let site = Site::alone().await?;
    site.locks().await?.acquire("a").ttl(ttl(3_600_000)).await?.detach().await?;
    let older = "UPDATE \"cerrojo\".\"lock\" SET expires_at = expires_at - interval '50 min'";
    site.session().await?.ask(older).await?;
    site.server.restart()?;
    let locks = site.locks().await?;
    assert_eq!(kind(locks.try_acquire("a").await), Some(ErrorKind::Contended));
    let left =
        locks.holder(&"a".parse()?).await?.and_then(|holder| holder.ends_in).ok_or("it is free")?;
    assert!(left <= Duration::from_secs(600), "{left:?}");
    Ok(())
}

// Proves: progress
pub(crate) async fn a_dead_waiter_does_not_come_back_with_a_restart_or_a_promotion(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    let (locks, session) = (pair.locks().await?, pair.primary.session().await?);
    let relay = Proxy::start(pair.primary.server.port())?;
    let url = pair.primary.url().replace(&pair.primary.server.address(), &relay.address());
    let url = url.replace("application_name=", "application_name=doomed");
    let doomed = Locker::new(connect(&url).await?);
    let mut waiters = JoinSet::new();
    for name in ["a", "b"] {
        locks.acquire(name).ttl(ttl(3_600_000)).await?.detach().await?;
        let doomed = doomed.clone();
        waiters.spawn(async move { doomed.acquire(name).await.map(drop) });
        until("a waiter", async || Ok(session.waiting(name).await? == 1)).await?;
    }
    relay.refuse()?;
    relay.cut()?;
    // A request that is still in the server would renew its place, or get the lock.
    let left = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'doomed%'";
    until("its last request", async || Ok(session.number(left).await? == 0)).await?;
    let ago = "clock_timestamp() - interval '1 min'";
    for (table, column) in [("lock_waiter", "alive_until"), ("lock", "expires_at")] {
        session.ask(&format!("UPDATE \"cerrojo\".\"{table}\" SET {column} = {ago}")).await?;
    }
    let is_free = async |name| {
        let locks = pair.locks().await?;
        until("an answer", async || Ok(locks.holder(&str::parse(name)?).await.is_ok())).await?;
        Outcome::Ok(locks.try_acquire(name).await?.release().await?)
    };
    pair.primary.server.restart()?;
    is_free("a").await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    is_free("b").await
}

/// By the standby's clock, which is behind, the lease still runs.
// Proves: owner-only
pub(crate) async fn a_lease_that_was_refused_does_not_come_back_with_a_promotion(
    _: Site,
) -> Outcome {
    let primary = Site::alone().await?;
    let standby = fast().clock_skew().standby_of(&primary.server).start()?;
    standby.set_clock_nanos(-60_000_000_000)?;
    let pair = Pair { primary, standby };
    let locks = pair.locks().await?;
    let lease = ended_lease(&locks, "a").await?;
    assert_eq!(kind(locks.renew(&lease.0, lease.1, ttl(3_000)).await), Some(ErrorKind::Lost));
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    stays_ended(&pair.locks().await?, &lease).await
}

/// The database was quiet, so its last commit is the grant.
// Proves: owner-only
pub(crate) async fn a_lease_that_ended_long_before_a_promotion_does_not_come_back(
    _: Site,
) -> Outcome {
    let primary = Site::alone().await?;
    let standby = fast().clock_skew().standby_of(&primary.server).start()?;
    let pair = Pair { primary, standby };
    let guard = pair.locks().await?.acquire("a").ttl(ttl(300_000)).await?;
    let lease = (guard.name().clone(), guard.owner());
    guard.detach().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    pair.standby.set_clock_nanos(311_000_000_000)?;
    stays_ended(&pair.locks().await?, &lease).await
}

/// As a machine that reboots: both take writes.
/// This holds for clients that name both servers and reach, or have seen, the new primary.
// Proves: one-holder
pub(crate) async fn an_old_primary_that_is_back_grants_nothing_to_who_names_both(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    let witness = pair.locks().await?;
    witness.acquire("a").await?.release().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.fail_over()?;
    let guard = witness.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    pair.primary.server.restart()?;
    let newcomer = pair.locks().await?;
    let refused = newcomer.try_acquire("a").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Contended, "{refused}");
    guard.release().await?;
    // A client that has seen the new primary waits for it.
    pair.standby.stop()?;
    for locks in [&witness, &newcomer] {
        let refused = locks.acquire("a").wait(Duration::from_secs(2)).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unavailable, "{refused}");
    }
    pair.standby.restart()?;
    let next = witness.acquire("a").wait(LONG).await?;
    assert!(next.token().get() > 2 * TIMELINE);
    Ok(next.release().await?)
}

/// One query asks for the timeline and for the store, and its error has no timeline.
// Proves: one-holder
pub(crate) async fn an_old_primary_is_not_used_in_place_of_a_new_one_that_refuses_the_role(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.standby.promote()?;
    pair.standby.superuser_sql(&format!("REVOKE USAGE ON SCHEMA cerrojo FROM {ROLE}"))?;
    // A client takes the old primary if the new one is a second slower, as on a busy machine.
    until("a refusal", async || {
        let error = pair.locks().await.err();
        Ok(error.is_some_and(|error| format!("{error:?}").contains("42501")))
    })
    .await
}

// Proves: one-holder
pub(crate) async fn an_old_primary_is_not_used_in_place_of_a_new_one_whose_table_is_locked(
    _: Site,
) -> Outcome {
    let pair = Pair::start().await?;
    pair.standby.await_caught_up(&pair.primary.server)?;
    pair.standby.promote()?;
    let table = format!("cerrojo.{}_store", pair.primary.table);
    pair.standby.superuser_sql(&format!("GRANT UPDATE ON {table} TO {ROLE}"))?;
    let session = crate::server::client(&pair.standby.url(ROLE, "app")).await?;
    session.batch_execute(&format!("BEGIN; LOCK TABLE {table}")).await?;
    // A client takes the old primary if the new one is a second slower, as on a busy machine.
    until("a failure", async || Ok(pair.locks().await.is_err())).await
}

/// As one whose machine has lost power: a lease of a few seconds outlives a cut all the same.
pub(crate) async fn a_server_that_is_silent_hardly_delays_who_was_connected(site: Site) -> Outcome {
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (port, silent, table) = (site.server.port(), silent.local_addr()?.port(), &site.table);
    let words = format!(
        "host=127.0.0.1,127.0.0.1 port={port},{silent} user={ROLE} dbname=app sslmode=disable table={table} application_name={table}"
    );
    let store = connect(&words).await?;
    let all = format!("application_name = '{table}'");
    let mut fastest = LONG;
    // A machine may stand still now and then.
    for _ in 0..8 {
        site.server.terminate_backends(&all)?;
        let start = Instant::now();
        until("an answer", async || Ok(store.holder(&"a".parse()?).await.is_ok())).await?;
        fastest = fastest.min(Instant::now().since(start));
    }
    assert!(fastest < Duration::from_millis(900), "{fastest:?}");
    Ok(())
}
