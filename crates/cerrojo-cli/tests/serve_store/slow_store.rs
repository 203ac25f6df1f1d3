//! Servers behind nginx that are far from their store. A grant takes longer than a short request, and each request goes to
//! another server.

use std::{any::Any, io};

use cerrojo::{
    AnyLocker, ErrorKind, Ttl,
    backend::http::Http,
    spi::{Acquired, Backend, Inspect, Request},
};
use cerrojo_testbed::{Direction, EtcdServer, Nginx, Proxy, RedisServer, ZooKeeperServer, need};
use cerrojo_tests::{
    Group, LONG, Outcome, connected, kind, lock_server::LockServer, millis, soon, test, ttl, until,
};

use crate::site::server;

/// A store's port, and its process.
type Started = io::Result<(u16, Box<dyn Any + Send>)>;

#[derive(Clone, Copy)]
struct Store {
    scheme: &'static str,
    options: &'static str,
    program: &'static str,
    round_trip_ms: u64,
    start: fn() -> Started,
}

const REDIS: Store = Store {
    scheme: "redis",
    options: "?call_limit_ms=10000",
    program: "redis-server",
    round_trip_ms: 800,
    start: || RedisServer::start().map(|it| (it.port(), Box::new(it) as _)),
};
const ETCD: Store = Store {
    scheme: "etcd",
    options: "",
    program: "etcd",
    round_trip_ms: 300,
    start: || EtcdServer::builder().fast().start().map(|it| (it.port(), Box::new(it) as _)),
};
const ZOOKEEPER: Store = Store {
    scheme: "zookeeper",
    options: "",
    program: "zkServer.sh",
    round_trip_ms: 300,
    start: || ZooKeeperServer::builder().fast().start().map(|it| (it.port(), Box::new(it) as _)),
};

pub(crate) fn group() -> Group {
    let lacks = |store: Store| need("nginx").is_ignored() || need(store.program).is_ignored();
    let grants = [REDIS, ETCD, ZOOKEEPER].map(|store| {
        let name = format!("a_free_lock_is_granted_and_handed_on::{}", store.scheme);
        test(&name, move || a_free_lock_is_granted_and_handed_on(store))
            .with_ignored_flag(lacks(store))
    });
    let others = cerrojo_tests::named! { |name, proof| test(name, proof).with_ignored_flag(lacks(REDIS));
        self::a_request_that_the_store_has_left_unanswered_is_repeated_at_once,
        self::a_waiter_outlasts_the_call_limit_while_its_server_answers,
        self::a_grant_that_outlasts_a_request_is_heard_after_a_slow_answer,
    };
    Group::waiting("slow_store", grants.into_iter().chain(others))
}

struct Site {
    to_store: Proxy,
    nginx: Nginx,
    _servers: Vec<LockServer>,
    store: Box<dyn Any + Send>,
}

impl Site {
    fn start(store: Store, servers: usize) -> io::Result<Self> {
        let (port, process) = (store.start)()?;
        let to_store = Proxy::start(port)?;
        let url = format!("{}://{}{}", store.scheme, to_store.address(), store.options);
        let servers: Vec<_> =
            (0..servers).map(|_| server(&["--store", &url])).collect::<Result<_, _>>()?;
        let nginx = Nginx::before(&servers.iter().map(LockServer::address).collect::<Vec<_>>())?;
        Ok(Self { to_store, nginx, _servers: servers, store: process })
    }

    async fn locker(&self, options: &str) -> cerrojo::Result<AnyLocker> {
        let url = format!("{}{options}", self.nginx.url());
        connected(|| AnyLocker::connect(&url)).await
    }
}

async fn a_free_lock_is_granted_and_handed_on(store: Store) -> Outcome {
    let site = Site::start(store, 4)?;
    let (locks, waiting) = (site.locker("").await?, site.locker("").await?);
    site.to_store.delay(Direction::ToClient, millis(store.round_trip_ms))?;
    let guard = locks.try_acquire("job").await?;
    let waiter = tokio::spawn(async move { waiting.acquire("job").wait(LONG).await });
    until("it waits", async || Ok(!locks.waiters("job").await?.is_empty())).await?;
    assert_ne!(kind(guard.release().await), Some(ErrorKind::Lost));
    let guard = soon("the waiter enters", waiter).await???;
    site.to_store.heal()?;
    Ok(guard.release().await?)
}

/// The grant comes after the first request, and long before the first copy. That would have to find the lease, by a renewal.
async fn a_request_that_the_store_has_left_unanswered_is_repeated_at_once() -> Outcome {
    let site = Site::start(REDIS, 1)?;
    let redis: &RedisServer = site.store.downcast_ref().ok_or("it is Redis")?;
    let locks = site.locker("?call_limit_ms=60000").await?;
    let renewals = redis.info("cmdstat_pexpire").ok();
    site.to_store.delay(Direction::ToClient, millis(1_800))?;
    let guard = locks.try_acquire("job").ttl(ttl(600_000)).await?;
    assert_eq!(redis.info("cmdstat_pexpire").ok(), renewals);
    site.to_store.heal()?;
    Ok(guard.release().await?)
}

/// A grant takes two calls to the store. A locker would hide the failure by its next attempt.
async fn a_waiter_outlasts_the_call_limit_while_its_server_answers() -> Outcome {
    let site = Site::start(REDIS, 1)?;
    let url = format!("{}?call_limit_ms=2000", site.nginx.url());
    let http = connected(|| Http::connect_approximate(&url)).await?;
    site.to_store.delay(Direction::ToClient, millis(1_800))?;
    let request = Request::new("job".parse()?, Ttl::default()).with_wait(LONG);
    assert!(matches!(http.acquire(&request).await?, Acquired::Granted(_)));
    Ok(())
}

/// To make or find the grant, each server needs longer than a request stays open. So a copy must come back to it in time.
async fn a_grant_that_outlasts_a_request_is_heard_after_a_slow_answer() -> Outcome {
    let site = Site::start(REDIS, 4)?;
    let (url, name) = (format!("{}?call_limit_ms=30000", site.nginx.url()), "job".parse()?);
    let http = connected(|| Http::connect_approximate(&url)).await?;
    // The first look loads its script, and the second is the slow answer.
    for round_trip_ms in [0, 1_800] {
        site.to_store.delay(Direction::ToClient, millis(round_trip_ms))?;
        assert!(http.holder(&name).await?.is_none());
    }
    let request = Request::new(name, Ttl::default()).with_wait(LONG);
    assert!(matches!(http.acquire(&request).await?, Acquired::Granted(_)));
    Ok(())
}
