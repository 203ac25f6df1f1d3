//! The memory of a held lock and of a waiter.

use std::{sync::mpsc, time::Duration};

use cerrojo_testbed::{EtcdServer, ZooKeeperServer};

use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::{Measurement, Question},
    process::Worker,
    store,
};

/// A worker that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(300);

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
        aims.map(|(store, most)| Aim::new("a held lock", store, Bound::AtMost(most))).into();
    Ok(question)
}

fn held(url: &str, count: u32) -> Result<Measurement> {
    let output = output_of(&["hold-many"], url, count)?;
    let (bytes, took) = output.split_once(' ').ok_or("the output of a worker is invalid")?;
    Ok(Measurement::default().figure("a held lock", "bytes", vec![bytes.parse()?]).figure(
        "acquiring one",
        "us",
        vec![took.parse::<f64>()? * 1e6 / f64::from(count)],
    ))
}

fn held_and_waited(url: &str, count: u32) -> Result<Measurement> {
    let waiter = output_of(&["wait-many"], url, count)?.parse()?;
    Ok(held(url, count)?.figure("a waiter", "bytes", vec![waiter]))
}

/// Runs the role in a new process, so that no earlier work affects its memory.
pub(super) fn output_of(role: &[&str], url: &str, count: u32) -> Result<String> {
    let (sender, output) = mpsc::channel();
    let _worker = Worker::start(&[role, &[url, &count.to_string()]].concat(), sender)?;
    Ok(output.recv_timeout(TIMEOUT)?.line)
}
