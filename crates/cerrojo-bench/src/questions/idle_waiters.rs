//! How many requests the waiters in a store's queue send while nothing happens.

use std::time::Duration;

use cerrojo::{AnyLocker, LockName, Options, OwnerOrigin, Ttl, Wait, clock, spi::Request};
use cerrojo_testbed::{EtcdServer, PostgresServer, RedisServer, ZooKeeperServer};

use super::{redis::server as redis, sessions::Store};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length},
    store,
};

const LOCKERS: usize = 20;
const WAITERS_EACH: usize = 10;
/// A new waiter asks more often.
const SETTLING_MS: u64 = 10_000;
const LENGTH_MS: u64 = 30_000;

/// A store's URL, and how many requests its servers have had so far.
type Counted = (String, Box<dyn Fn() -> Result<f64>>);
type Start = fn() -> Result<Counted>;

pub(super) const STORES: [(&str, Start); 5] = [
    ("redis", redis),
    ("redlock", redlock),
    ("postgres", postgres),
    ("etcd", || sessions("etcd", EtcdServer::address)),
    ("zookeeper", || sessions("zookeeper", ZooKeeperServer::address)),
];

pub(super) fn question(args: &Args) -> Result<Question> {
    let asks = "200 waiters of 20 lockers in the queue of one held lock, while nothing happens";
    let mut question = Question::new(args, "idle-waiters", asks)?;
    let times = (length(args, SETTLING_MS), length(args, LENGTH_MS));
    for (name, start) in STORES {
        question.add(name, move || {
            let store = start()?;
            store::two_workers()?.block_on(measure(&store, times))
        });
    }
    Ok(question)
}

async fn measure(
    (url, requests): &Counted,
    (settling, length): (Duration, Duration),
) -> Result<Measurement> {
    let name: LockName = "bench".parse()?;
    let holder = cerrojo::connect(url, Options::default()).await?;
    let guard = holder.acquire(&name).await?;
    for _ in 0..LOCKERS {
        let locker = cerrojo::connect(url, Options::default()).await?;
        (0..WAITERS_EACH).for_each(|_| drop(tokio::spawn(wait(locker.clone(), name.clone()))));
    }
    clock::sleep(settling).await;
    let before = requests()?;
    clock::sleep(length).await;
    let per_second = (requests()? - before) / length.as_secs_f64();
    let waiting = holder.waiters(&name).await?.len();
    guard.detach().await?;
    if waiting != LOCKERS * WAITERS_EACH {
        return Err(format!("only {waiting} are in the queue").into());
    }
    Ok(Measurement::default().figure("requests", "1/s", vec![per_second]))
}

/// Waits as a lock server does, because the tasks of one locker would count as one waiter.
async fn wait(locker: AnyLocker, name: LockName) {
    let request = Request::new(name, Ttl::default()).with_wait(Wait::Forever);
    drop(locker.acquire_for(request, OwnerOrigin::New).await);
}

fn redis() -> Result<Counted> {
    let servers = redis::start(1)?;
    Ok((format!("redis://{}", hosts(&servers)), Box::new(move || redis::scripts(&servers))))
}

/// The requests to all three nodes.
fn redlock() -> Result<Counted> {
    let servers = redis::start(3)?;
    let url = format!("redlock://{}?restart_grace_ms=0&node_limit_ms=2000", hosts(&servers));
    Ok((url, Box::new(move || redis::scripts(&servers))))
}

fn hosts(servers: &[RedisServer]) -> String {
    let hosts = redis::ports(servers).into_iter().map(|port| format!("127.0.0.1:{port}"));
    hosts.collect::<Vec<_>>().join(",")
}

/// Each request of a waiter ends in `lock_join`.
fn postgres() -> Result<Counted> {
    let server = PostgresServer::builder().option("track_functions", "pl").start()?;
    let url = server.url("postgres", "app");
    server.superuser_sql(&cerrojo::backend::postgres::Postgres::builder(&url).init_sql()?)?;
    let count =
        "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = 'lock_join'";
    Ok((url, Box::new(move || Ok(server.superuser_sql(count)?.trim().parse()?))))
}

fn sessions<S: Store>(scheme: &str, address: fn(&S) -> String) -> Result<Counted> {
    let server = S::start()?;
    let url = format!("{scheme}://{}", address(&server));
    Ok((url, Box::new(move || Ok(server.counters()?.requests))))
}
