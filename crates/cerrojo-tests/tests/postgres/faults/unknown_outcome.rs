//! Requests with an unknown outcome: what the client reports, and whether it cancels them at the server.

use std::sync::Arc;

use cerrojo::{
    ErrorKind, LockName,
    backend::postgres::Postgres,
    clock,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy, need};
use cerrojo_tests::{Outcome, millis, test, ttl, until};
use libtest_mimic::Trial;

use super::site::Site;
use crate::server::{OnServer, ROLE, Shared, client, lose_standby};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    // Proves: unknown-outcome
    let pooled = "a_pooler_that_lost_its_server_amid_a_grant_leaves_it_unknown";
    vec![
        shared.test(pooled, behind_a_pooler).with_ignored_flag(need("pgbouncer").is_ignored()),
        // Proves: unknown-outcome
        test("a_grant_that_waits_for_no_standby_any_more_is_unknown", unconfirmed),
        test("a_request_that_is_given_up_is_cancelled_but_not_by_a_pooler", given_up)
            .with_ignored_flag(need("pgbouncer").is_ignored()),
        test("a_request_that_the_server_has_ended_is_not_cancelled", ended),
    ]
}

/// A time limit so long that the server's answer decides the outcome.
const PATIENT: &str = "call_limit_ms=20000&listen=no";

/// What comes of a request while `meddle` is at work, and the token once it is asked again.
async fn ask_amid(
    store: Postgres,
    meddle: impl AsyncFnOnce() -> Outcome,
) -> Outcome<(ErrorKind, u64)> {
    let request = Arc::new(Request::new("a".parse::<LockName>()?, ttl(60_000)));
    let asking = {
        let (store, request) = (store.clone(), Arc::clone(&request));
        tokio::spawn(async move { store.acquire(&request).await.map(drop) })
    };
    meddle().await?;
    let kind = asking.await?.unwrap_err().kind();
    loop {
        match store.acquire(&request).await {
            Ok(Acquired::Granted(lease)) => return Ok((kind, lease.grant().number.get())),
            Ok(Acquired::Refused(_)) => return Err("refused".into()),
            // A pooler rests before it connects again.
            Err(error) if error.kind() == ErrorKind::Unavailable => clock::sleep(millis(50)).await,
            Err(error) => return Err(error.into()),
        }
    }
}

async fn behind_a_pooler(site: Site) -> Outcome {
    let way = Proxy::start(site.server.port())?;
    let bouncer = site.pooler().by_port(way.port()).start()?;
    let store = Postgres::connect(&site.url_of(ROLE, &bouncer.address(), PATIENT)).await?;
    // Opens both connections now, so that none is being opened while the proxy blocks.
    until("two clients of the pooler", async || {
        let asking = (0..8).map(|number| {
            let store = store.clone();
            tokio::spawn(async move { store.holder(&format!("n{number}").parse().unwrap()).await })
        });
        for asked in asking.collect::<Vec<_>>() {
            asked.await??;
        }
        Ok(bouncer.admin("SHOW CLIENTS")?.matches(&format!("|{ROLE}|")).count() == 2)
    })
    .await?;
    store.holder(&"a".parse()?).await?;
    way.hold(Direction::ToClient)?;
    let (kind, token) = ask_amid(store, async || {
        until("the grant", async || site.is_held("a").await).await?;
        way.cut()?;
        Ok(way.heal()?)
    })
    .await?;
    assert_eq!(kind, ErrorKind::Indeterminate);
    assert_eq!(i64::try_from(token)?, site.token("a").await?);
    Ok(())
}

/// An administrator ends the wait for a standby that is away.
async fn unconfirmed() -> Outcome {
    let site = Site::alone().await?;
    let store = Postgres::connect(&site.url_of(ROLE, &site.server.address(), PATIENT)).await?;
    lose_standby(&site.server).await?;
    let (kind, token) = ask_amid(store, async || {
        let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
            WHERE wait_event = 'SyncRep' AND query LIKE '%acquire%'";
        until("a grant that waits", async || Ok(site.number(cancel).await? > 0)).await?;
        site.server.superuser_sql("ALTER SYSTEM RESET synchronous_standby_names")?;
        site.server.superuser_sql("SELECT pg_reload_conf()")?;
        Ok(())
    })
    .await?;
    assert_eq!(kind, ErrorKind::Indeterminate);
    assert_eq!(i64::try_from(token)?, site.token("a").await?);
    Ok(())
}

/// A store behind a proxy of its own. Both of its connections are open, so any further connection is a cancel request.
struct Watched {
    store: Postgres,
    way: Proxy,
    url: String,
    before: u64,
}

impl Watched {
    async fn connect(site: &Site, port: u16, options: &str) -> Outcome<Self> {
        let way = Proxy::start(port)?;
        let (password, address) = (site.server.password(), way.address());
        let url = format!("postgres://{ROLE}:{password}@{address}/app");
        let store = Postgres::connect(&site.url_of(ROLE, &address, options)).await?;
        until("two connections", async || {
            let asking = (0..8).map(|number| {
                let store = store.clone();
                tokio::spawn(async move { store.holder(&format!("n{number}").parse()?).await })
            });
            for asked in asking.collect::<Vec<_>>() {
                asked.await??;
            }
            Ok(way.counts()?.connections_open == 2)
        })
        .await?;
        let before = way.counts()?.connections_seen;
        Ok(Self { store, way, url, before })
    }

    /// How many requests were cancelled until all was over.
    async fn cancelled(self) -> Outcome<u64> {
        self.store.close().await;
        // Once this connection is accepted, the proxy has seen all earlier ones.
        client(&self.url).await?;
        Ok(self.way.counts()?.connections_seen - self.before - 1)
    }
}

/// PgBouncer 1.18 ends altogether when many are cancelled.
async fn given_up() -> Outcome {
    let site = Site::alone().await?;
    let bouncer = site.pooler().start()?;
    lose_standby(&site.server).await?;
    for (name, port, wanted) in [("a", site.server.port(), 1), ("b", bouncer.port(), 0)] {
        let watched = Watched::connect(&site, port, "listen=no").await?;
        let error = watched.store.acquire(&Request::new(name.parse()?, ttl(60_000))).await;
        assert_eq!(error.map(drop).unwrap_err().kind(), ErrorKind::Indeterminate);
        assert_eq!(watched.cancelled().await?, wanted, "{name}");
    }
    Ok(())
}

/// An administrator ends the connection while the request waits.
async fn ended() -> Outcome {
    let site = Site::alone().await?;
    let patient = "call_limit_ms=20000&listen=no";
    let watched = Watched::connect(&site, site.server.port(), patient).await?;
    let other = client(&site.server.url("postgres", "app")).await?;
    let table = format!("cerrojo.{}", site.table);
    other.batch_execute(&format!("BEGIN; LOCK TABLE {table}")).await?;
    let asking = {
        let (store, request) = (watched.store.clone(), Request::new("a".parse()?, ttl(60_000)));
        tokio::spawn(async move { store.acquire(&request).await.map(drop) })
    };
    let end = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
        WHERE wait_event_type = 'Lock' AND query LIKE '%acquire%'";
    until("a request that waits", async || Ok(site.number(end).await? > 0)).await?;
    assert_eq!(asking.await?.unwrap_err().kind(), ErrorKind::Indeterminate);
    assert_eq!(watched.cancelled().await?, 0);
    Ok(())
}
