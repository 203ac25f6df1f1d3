//! The public suite on each fence.

mod files;
mod keys;
mod layer;
mod objects;
mod own_store;
mod planted;
mod set_up;
mod tables;

use std::process::ExitCode;

use cerrojo_fence_suite::{Harness, Suite};
use cerrojo_testbed::{Cloud, need};
use cerrojo_trials::{Theme, is_long, rounds};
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

/// A crowd keeps two cores busy by itself. Outside `cargo xtask long` it runs on one set-up of each fence.
const CROWDED: &[&str] =
    &["file", "log", "state-file", "redis", "object+file", "table", "trigger", "layer+folder"];

pub(crate) fn themes() -> [Theme; 3] {
    let all = set_ups!(trials).into_iter().flatten();
    let (mut crowds, others): (Vec<_>, Vec<_>) =
        all.partition(|trial| trial.name().contains("sixteen"));
    if !is_long() {
        crowds.retain(|trial| {
            CROWDED.iter().any(|name| trial.name().starts_with(&format!("{name}::")))
        });
        assert_eq!(crowds.len(), CROWDED.len(), "a set-up was renamed");
        eprintln!("left to `cargo xtask long fences`: the crowds of the other set-ups");
    }
    [Theme::busy("suite", others, 4), Theme::busy("crowds", crowds, 1), planted::theme()]
}

fn trials(harness: impl Harness, program: &str) -> Vec<Trial> {
    let suite = Suite::of(harness).repeating_faults(rounds(1, 20));
    eprint!("{}", suite.left_out());
    let is_ignored = need(program).is_ignored();
    suite.trials().into_iter().map(|trial| trial.with_ignored_flag(is_ignored)).collect()
}
