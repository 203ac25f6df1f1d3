//! What a held lock weighs, and a waiter.

use std::{sync::mpsc, time::Duration};

use cerrojo_testbed::{EtcdServer, ZooKeeperServer};

use crate::{
    Result,
    aim::{Aim, Wanted},
    args::Args,
    harness::{Played, Question},
    process::Worker,
    store,
};

/// A worker that takes longer has failed.
const PATIENCE: Duration = Duration::from_secs(300);

pub(crate) fn question(args: &Args) -> Result<Question> {
    let asks = "resident memory of one process that holds many locks, or waits for them, for each";
    let mut question = Question::new(args, "memory", asks)?.compared_with("memory", 3);
    let count = if args.quick { 1_000 } else { 10_000 };
    let local = store::local_url(&question.folder.path().join("store"));
    question.add("memory", move || held("memory:", count));
    question.add("local", move || held_and_waited(&local, count));
    question.add("etcd", move || {
        let server = EtcdServer::start()?;
        held_and_waited(&format!("etcd://{}", server.address()), count)
    });
    question.add("zookeeper", move || {
        let server = ZooKeeperServer::start()?;
        held_and_waited(&format!("zookeeper://{}", server.address()), count)
    });
    let aims = [("memory", 500.0), ("local", 500.0), ("etcd", 1_000.0), ("zookeeper", 1_500.0)];
    question.aims =
        aims.map(|(store, most)| Aim::new("a held lock", store, Wanted::AtMost(most))).into();
    Ok(question)
}

fn held(url: &str, count: u32) -> Result<Played> {
    let said = said_by(&["hold-many"], url, count)?;
    let (bytes, took) = said.split_once(' ').ok_or("a worker said nothing useful")?;
    Ok(Played::default().figure("a held lock", "bytes", vec![bytes.parse()?]).figure(
        "acquiring one",
        "us",
        vec![took.parse::<f64>()? * 1e6 / f64::from(count)],
    ))
}

fn held_and_waited(url: &str, count: u32) -> Result<Played> {
    let waiter = said_by(&["wait-many"], url, count)?.parse()?;
    Ok(held(url, count)?.figure("a waiter", "bytes", vec![waiter]))
}

/// In a process of its own, whose memory nothing else has grown.
pub(super) fn said_by(role: &[&str], url: &str, count: u32) -> Result<String> {
    let (say, said) = mpsc::channel();
    let _worker = Worker::start(&[role, &[url, &count.to_string()]].concat(), say)?;
    Ok(said.recv_timeout(PATIENCE)?.line)
}
