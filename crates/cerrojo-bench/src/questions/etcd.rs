//! Our lock in etcd, compared with etcd's own locks.

use cerrojo_bench::{fleet::Job, peer::Peer};
use cerrojo_testbed::EtcdServer;

use super::sessions::{Counters, Store, contending, cycling};
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::Question,
};

/// `etcdctl` is a process for each cycle: the question `run` has it.
const CYCLING: [Peer; 2] = [Peer::LockRpc, Peer::Ours];
const CONTENDING: [Peer; 3] = [Peer::LockRpc, Peer::Ours, Peer::Etcdctl];

pub(super) fn of_1_task(args: &Args) -> Result<Question> {
    Ok(cycling::<EtcdServer>(
        args,
        ("etcd-cycles-1", "acquire and release by 1 task"),
        &CYCLING,
        1,
    )?
    .aiming_at("cycles", 1.0))
}

pub(super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling::<EtcdServer>(args, ("etcd-cycles-16", asks), &CYCLING, 16)?
        .aiming_at("cycles", 1.2))
}

pub(super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling::<EtcdServer>(args, ("etcd-cycles-64", asks), &CYCLING, 64)?
        .aiming_at("cycles", 2.0))
}

pub(super) fn between_2(args: &Args) -> Result<Question> {
    let asks = "one lock, 2 processes that ask again right after each release";
    let mut question = contending::<EtcdServer>(args, ("etcd-handoff-2", asks), &CONTENDING, 2)?;
    question.aims = vec![
        ours("hand-offs", Bound::AtLeast(3.0)),
        ours("99th percentile of a round's waits", Bound::AtMost(0.2)),
    ];
    Ok(question)
}

pub(super) fn among_16(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes that ask again right after each release";
    let mut question = contending::<EtcdServer>(args, ("etcd-handoff-16", asks), &CONTENDING, 16)?;
    question.aims = vec![ours("hand-offs", Bound::AtLeast(1.7))];
    Ok(question)
}

fn ours(figure: &'static str, wanted: Bound) -> Aim {
    Aim::new(figure, Peer::Ours.name(), wanted).by(Peer::LockRpc.name())
}

impl Store for EtcdServer {
    fn start() -> Result<Self> {
        Ok(Self::start()?)
    }

    fn job(&self, name: &str) -> Job {
        Job::in_etcd(&format!("etcd://{}", self.address()), name)
    }

    fn counters(&self) -> Result<Counters> {
        let number = |name| self.metric(name).map(|number| number as f64);
        let requests = number("grpc_server_msg_received_total")?;
        let syncs = number("etcd_disk_wal_fsync_duration_seconds_count")?;
        Ok(Counters { requests, syncs })
    }

    fn pid(&self) -> Option<u32> {
        self.id()
    }
}
