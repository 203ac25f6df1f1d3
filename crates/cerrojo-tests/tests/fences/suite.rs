//! The public suite on each fence.

mod files;
mod keys;
mod layer;
mod mysql;
mod objects;
mod own_store;
mod planted;
mod set_up;
mod tables;

use std::process::ExitCode;

use cerrojo_fence_suite::{Harness, Suite};
use cerrojo_testbed::{Cloud, need};
use cerrojo_tests::{Group, is_long, rounds};
use libtest_mimic::Trial;

/// Applies `$each` to every set-up, with the program that it needs.
macro_rules! set_ups {
    ($each:expr) => {
        [
            $each(own_store::ZOOKEEPER, "zkServer.sh"),
            $each(files::FILE, "sh"),
            $each(files::LOG, "sh"),
            $each(files::STATE_FILE, "sh"),
            $each(keys::ONE_SERVER, "redis-server"),
            $each(keys::CLUSTER, "redis-server"),
            $each(objects::IN_FOLDER, "sh"),
            $each(objects::ON_S3, Cloud::S3.program()),
            $each(objects::BEHIND_HEAD, "sh"),
            $each(own_store::ETCD, "etcd"),
            $each(tables::TABLE, "postgres"),
            $each(tables::TRIGGER, "postgres"),
            $each(tables::ROW_TRIGGER, "postgres"),
            $each(own_store::POSTGRES, "postgres"),
            $each(mysql::TABLE, "mariadbd"),
            $each(mysql::OWN, "mariadbd"),
            $each(layer::ON_FOLDER, "sh"),
            $each(layer::ON_REDIS, "redis-server"),
            $each(layer::ON_POSTGRES, "postgres"),
        ]
    };
}

pub(crate) fn child_main() -> Option<ExitCode> {
    fn client(harness: impl Harness, _: &str) -> Option<ExitCode> {
        cerrojo_fence_suite::child_main(&{ harness })
    }
    let code = set_ups!(client).into_iter().flatten().next();
    code.or_else(planted::child_main).or_else(layer::child_main)
}

pub(crate) fn groups() -> [Group; 3] {
    let all = set_ups!(tests).into_iter().flatten();
    let (mut crowds, others): (Vec<_>, Vec<_>) =
        all.partition(|test| test.name().contains("sixteen"));
    if !is_long() {
        // A crowd keeps two cores busy by itself.
        crowds.clear();
        eprintln!("left to `cargo xtask long fences`: the crowds");
    }
    [Group::busy("suite", others, 4), Group::busy("crowds", crowds, 1), planted::group()]
}

fn tests(harness: impl Harness, program: &str) -> Vec<Trial> {
    let suite = Suite::of(harness).repeating_faults(rounds(1, 20));
    eprint!("{}", suite.left_out());
    let is_ignored = need(program).is_ignored();
    suite.trials().into_iter().map(|test| test.with_ignored_flag(is_ignored)).collect()
}
