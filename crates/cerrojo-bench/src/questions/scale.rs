//! What many locks and many waiters cost, and ten times as many.

use std::{any::Any, path::Path};

use cerrojo::backend::postgres::Postgres;
use cerrojo_testbed::{EtcdServer, PostgresServer, RedisServer, ZooKeeperServer};

use super::memory::output_of;
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::{Measurement, Question},
    load::{Measure, Samples},
    store,
};

/// The URL of an empty store, and the server or folder that must outlive its use.
type Fresh = (String, Box<dyn Any>);
type Start = fn(&Path) -> Result<Fresh>;

const STORES: [(&str, Start); 6] = [
    ("memory", |_| Ok(("memory:".to_owned(), Box::new(())))),
    ("local", local),
    ("redis", redis),
    ("postgres", postgres),
    ("etcd", etcd),
    ("zookeeper", zookeeper),
];

pub(super) fn held(args: &Args) -> Result<Question> {
    let asks = "one process holds many locks with a TTL of 30 s, then drops them all";
    let mut question = Question::new(args, "scale-held", asks)?.compared_with("", 3);
    add_stores(&mut question, args, "held", 10_000);
    question.aims = vec![
        aim(Measure::Processor, "memory, 10000", Bound::AtMost(0.2)),
        aim(Measure::Processor, "local, 10000", Bound::AtMost(1.0)),
        aim(Measure::Processor, "redis, 10000", Bound::AtMost(0.5)),
        aim(Measure::ReleasesByAcquisitions, "redis, 10000", Bound::AtLeast(1.0)),
    ];
    Ok(question)
}

pub(super) fn calls(args: &Args) -> Result<Question> {
    let asks = "one process holds very many locks, and makes other calls while they are renewed";
    let mut question = Question::new(args, "scale-calls", asks)?;
    add_stores(&mut question, args, "held-and-called", 100_000);
    question.aims = vec![
        aim(Measure::LongestCall, "local, 100000", Bound::AtMost(20.0)),
        aim(Measure::LongestCall, "redis, 100000", Bound::AtMost(20.0)),
        aim(Measure::LongestCall, "postgres, 100000", Bound::AtMost(100.0)),
    ];
    Ok(question)
}

pub(super) fn names(args: &Args) -> Result<Question> {
    let asks = "many names with a waiter each, which all become free at once";
    let mut question = Question::new(args, "scale-names", asks)?;
    add_stores(&mut question, args, "names", 1_000);
    add_stores(&mut question, args, "names", 10_000);
    Ok(question)
}

pub(super) fn waiters(args: &Args) -> Result<Question> {
    let asks = "many waiters for one name, 10 on each locker, which have one cycle each";
    let mut question = Question::new(args, "scale-waiters", asks)?;
    add_stores(&mut question, args, "waiters", 100);
    add_stores(&mut question, args, "waiters", 1_000);
    Ok(question)
}

fn add_stores(question: &mut Question, args: &Args, load: &'static str, count: u32) {
    let count = if args.quick { count / 10 } else { count };
    for (name, start) in STORES {
        let folder = question.folder.path().to_owned();
        question.add(format!("{name}, {count}"), move || {
            let (url, _store) = start(&folder)?;
            measurement(&output_of(&["load", load], &url, count)?)
        });
    }
}

fn measurement(output: &str) -> Result<Measurement> {
    let samples: Samples = serde_json::from_str(output)?;
    Ok(samples.into_iter().fold(Measurement::default(), |measurement, (measure, samples)| {
        let (name, unit) = title(measure);
        measurement.figure(name, unit, samples)
    }))
}

fn aim(measure: Measure, contestant: &str, wanted: Bound) -> Aim {
    Aim::new(title(measure).0, contestant, wanted)
}

fn title(measure: Measure) -> (&'static str, &'static str) {
    match measure {
        Measure::Acquisitions => ("acquisitions of 64 tasks", "1/s"),
        Measure::CyclesByEmpty => ("cycles of 1 task by those in the empty store", ""),
        Measure::Processor => ("CPU of the holder", "%"),
        Measure::Call => ("another call", "ms"),
        Measure::LongestCall => ("the longest other call", "ms"),
        Measure::Lost => ("leases lost", ""),
        Measure::ReleasesByAcquisitions => ("releases by acquisitions, a second", ""),
        Measure::HandOffs => ("hand-offs", "1/s"),
    }
}

fn local(parent: &Path) -> Result<Fresh> {
    let folder = tempfile::tempdir_in(parent)?;
    Ok((store::local_url(&folder.path().join("store")), Box::new(folder)))
}

fn redis(_: &Path) -> Result<Fresh> {
    let server = RedisServer::start()?;
    Ok((format!("redis://127.0.0.1:{}", server.port()), Box::new(server)))
}

/// With room for three connections of each of a hundred lockers.
fn postgres(_: &Path) -> Result<Fresh> {
    let builder = PostgresServer::builder().option("shared_buffers", "128MB");
    let server = builder.option("max_connections", "320").start()?;
    let url = server.url("postgres", "app");
    server.superuser_sql(&Postgres::builder(&url).init_sql()?)?;
    Ok((url, Box::new(server)))
}

fn etcd(_: &Path) -> Result<Fresh> {
    let server = EtcdServer::start()?;
    Ok((format!("etcd://{}", server.address()), Box::new(server)))
}

fn zookeeper(_: &Path) -> Result<Fresh> {
    let server = ZooKeeperServer::start()?;
    Ok((format!("zookeeper://{}", server.address()), Box::new(server)))
}
