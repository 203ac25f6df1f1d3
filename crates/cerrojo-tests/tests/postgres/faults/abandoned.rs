//! What becomes at the server of requests that are given up.

use cerrojo::{
    ErrorKind,
    backend::postgres::Postgres,
    spi::{Backend, Inspect, Request},
};
use cerrojo_testbed::{Proxy, need};
use cerrojo_tests::{Outcome, test, ttl, until};
use libtest_mimic::Trial;

use super::site::Site;
use crate::server::{OnServer, ROLE, client, lose_standby};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_request_that_is_given_up_is_cancelled_but_not_by_a_pooler", given_up)
            .with_ignored_flag(need("pgbouncer").is_ignored()),
        test("a_request_that_the_server_has_ended_is_not_cancelled", ended),
    ]
}

/// A store by a way of its own. Both of its connections are there, so that any other is made to cancel.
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
        // When this one is let in, those before it have been seen.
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

/// By an administrator, who ends the connection while the request waits.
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
