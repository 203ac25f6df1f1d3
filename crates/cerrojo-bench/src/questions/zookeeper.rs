//! Our lock in ZooKeeper beside those of other clients.

use cerrojo_bench::{fleet::Job, peer::Peer};
use cerrojo_testbed::ZooKeeperServer;

use super::sessions::{Counters, Store, contending, cycling};
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::Question,
};

const PEERS: [Peer; 3] = [Peer::Curator, Peer::Ours, Peer::Kazoo];

pub(super) fn of_1_task(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 1 task";
    Ok(cycling::<ZooKeeperServer>(args, ("zookeeper-cycles-1", asks), &PEERS, 1)?
        .aiming_at("cycles", 1.1))
}

pub(super) fn of_16_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 16 tasks of one process, each its own name";
    Ok(cycling::<ZooKeeperServer>(args, ("zookeeper-cycles-16", asks), &PEERS, 16)?
        .aiming_at("cycles", 1.1))
}

pub(super) fn of_64_tasks(args: &Args) -> Result<Question> {
    let asks = "acquire and release by 64 tasks of one process, each its own name";
    Ok(cycling::<ZooKeeperServer>(args, ("zookeeper-cycles-64", asks), &PEERS, 64)?
        .aiming_at("cycles", 1.1))
}

pub(super) fn between_2(args: &Args) -> Result<Question> {
    let asks = "one lock, 2 processes that ask again right after each release";
    handing_off(args, ("zookeeper-handoff-2", asks), 2)
}

pub(super) fn among_16(args: &Args) -> Result<Question> {
    let asks = "one lock, 16 processes that ask again right after each release";
    handing_off(args, ("zookeeper-handoff-16", asks), 16)
}

fn handing_off(
    args: &Args,
    what: (&'static str, &'static str),
    processes: usize,
) -> Result<Question> {
    let mut question = contending::<ZooKeeperServer>(args, what, &PEERS, processes)?;
    let ours = |least| Aim::new("hand-offs", Peer::Ours.name(), Bound::AtLeast(least));
    question.aims = vec![ours(1.1).by(Peer::Curator.name()), ours(1.5).by(Peer::Kazoo.name())];
    Ok(question)
}

impl Store for ZooKeeperServer {
    fn start() -> Result<Self> {
        Ok(Self::start()?)
    }

    fn job(&self, name: &str) -> Job {
        Job::in_zookeeper(&format!("zookeeper://{}", self.address()), name)
    }

    fn counters(&self) -> Result<Counters> {
        let output = self.command("mntr")?;
        let value = |name| value(&output, name).ok_or_else(|| format!("no {name} in mntr"));
        Ok(Counters { requests: value("zk_packets_received")?, syncs: value("zk_cnt_fsynctime")? })
    }

    fn pid(&self) -> Option<u32> {
        self.id()
    }
}

/// `NAME`, a tab, and the number.
fn value(output: &str, name: &str) -> Option<f64> {
    let mut rest = output.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    rest.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_by_its_whole_name() {
        let output = "zk_a_b\t1\nzk_a\t2.5\n";
        assert_eq!(value(output, "zk_a"), Some(2.5));
        assert_eq!(value(output, "zk"), None);
    }
}
