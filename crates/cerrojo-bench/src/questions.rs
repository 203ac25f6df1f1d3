//! The benchmarks. Each question has one function that sets it up.

mod balancer;
mod bucket;
mod choice;
mod cycles;
mod dead_waiters;
mod etcd;
mod fences;
mod figures;
mod handoff;
mod idle_waiters;
mod kubernetes;
mod memory;
mod places;
mod postgres;
mod readers;
mod redis;
mod redlock;
mod run;
mod run50;
mod scale;
mod serve;
mod sessions;
mod zookeeper;

use crate::{Result, args::Args, harness::Question};

type SetUp = fn(&Args) -> Result<Question>;

const ALL: [(&str, SetUp); 69] = [
    ("balancer", balancer::question),
    ("bucket-cycles-gs", bucket::on_google),
    ("bucket-cycles-s3", bucket::on_s3),
    ("bucket-waiting", bucket::waiting),
    ("choice", choice::question),
    ("cycles", cycles::question),
    ("dead-waiters", dead_waiters::question),
    ("etcd-cycles-1", etcd::of_1_task),
    ("etcd-cycles-16", etcd::of_16_tasks),
    ("etcd-cycles-64", etcd::of_64_tasks),
    ("etcd-handoff-2", etcd::between_2),
    ("etcd-handoff-16", etcd::among_16),
    ("fence-etcd", fences::etcd),
    ("fence-file", fences::file),
    ("fence-http-empty", fences::empty_service),
    ("fence-http-synced", fences::syncing_service),
    ("fence-log", fences::log),
    ("fence-log-size", fences::log_size),
    ("fence-postgres", fences::postgres),
    ("fence-redis", fences::redis),
    ("fence-redis-synced", fences::syncing_redis),
    ("fence-zookeeper", fences::zookeeper),
    ("handoff", handoff::question),
    ("idle", handoff::idle_question),
    ("idle-waiters", idle_waiters::question),
    ("kubernetes-idle", kubernetes::idle),
    ("kubernetes-take-over", kubernetes::take_over),
    ("memory", memory::question),
    ("postgres-cycles-1", postgres::of_1_task),
    ("postgres-cycles-16", postgres::of_16_tasks),
    ("postgres-cycles-64", postgres::of_64_tasks),
    ("postgres-handoff-tasks", postgres::by_tasks),
    ("postgres-handoff-processes", postgres::by_processes),
    ("postgres-held-processes", postgres::held_by_processes),
    ("postgres-transaction", postgres::transaction),
    ("readers", readers::question),
    ("redis-cycles-1", redis::pinned),
    ("redis-cycles-16", redis::of_16_tasks),
    ("redis-cycles-64", redis::of_64_tasks),
    ("redis-apart-16", redis::apart_of_16_tasks),
    ("redis-apart-64", redis::apart_of_64_tasks),
    ("redis-handoff-tasks", redis::by_tasks),
    ("redis-handoff-processes", redis::by_processes),
    ("redis-held-tasks", redis::held_by_tasks),
    ("redis-held-processes", redis::held_by_processes),
    ("redis-waiters", redis::of_many),
    ("redis-names", redis::for_many_names),
    ("redlock-cycles-1", redlock::pinned),
    ("redlock-cycles-16", redlock::of_16_tasks),
    ("redlock-cycles-64", redlock::of_64_tasks),
    ("redlock-handoff-tasks", redlock::by_tasks),
    ("redlock-handoff-processes", redlock::by_processes),
    ("redlock-refused", redlock::refused),
    ("run", run::question),
    ("run50", run50::question),
    ("scale-held", scale::held),
    ("scale-calls", scale::calls),
    ("scale-names", scale::names),
    ("scale-waiters", scale::waiters),
    ("serve-cycles-1", serve::of_1_client),
    ("serve-cycles-16", serve::of_16_clients),
    ("serve-cycles-64", serve::of_64_clients),
    ("serve-handoff-2", serve::between_2),
    ("serve-handoff-16", serve::among_16),
    ("zookeeper-cycles-1", zookeeper::of_1_task),
    ("zookeeper-cycles-16", zookeeper::of_16_tasks),
    ("zookeeper-cycles-64", zookeeper::of_64_tasks),
    ("zookeeper-handoff-2", zookeeper::between_2),
    ("zookeeper-handoff-16", zookeeper::among_16),
];

/// The questions that the command line names; all when it names none.
pub(crate) fn matching(args: &Args) -> Result<Vec<Question>> {
    let named =
        |name: &str| args.only.is_empty() || args.only.iter().any(|text| is_meant(text, name));
    let chosen: Vec<_> = ALL.iter().filter(|(name, _)| named(name)).collect();
    if chosen.is_empty() {
        let names: Vec<_> = ALL.iter().map(|(name, _)| *name).collect();
        return Err(format!("no such question; there are {}", names.join(", ")).into());
    }
    chosen.into_iter().map(|(_, set_up)| set_up(args)).collect()
}

/// A whole name selects one question. A part of a name selects all names that contain it.
fn is_meant(text: &str, name: &str) -> bool {
    if ALL.iter().any(|(whole, _)| *whole == text) { name == text } else { name.contains(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_name_means_one_question_and_a_part_all_that_have_it() {
        let meant = |text: &str| {
            let names = ALL.iter().map(|(name, _)| *name);
            names.filter(|name| is_meant(text, name)).collect::<Vec<_>>()
        };
        assert_eq!(meant("run"), ["run"]);
        assert_eq!(meant("ru"), ["run", "run50"]);
        assert!(meant("nothing").is_empty());
    }
}
