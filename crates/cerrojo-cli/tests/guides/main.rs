//! The code blocks of docs/guides, docs/cli.md, docs/jobs.md, docs/fences.md, and of the pages on buckets and MySQL run on real servers, and do what their pages say.
//!
//! cron, systemd and Kubernetes do not run here. The tests start the commands that they would start.
#![allow(clippy::disallowed_methods, reason = "a test that watches other processes polls")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod bucket;
mod cron;
mod fences;
mod from_etcdctl;
mod from_flock;
mod from_redlock;
mod from_shedlock;
mod launch;
mod migrations;
mod mysql;
mod page;
mod program;
mod rights;
mod runner;
mod site;
mod web_service;
mod worker;

use std::process::ExitCode;

use libtest_mimic::Arguments;

fn main() -> ExitCode {
    if let Some(main) = program::requested() {
        return main();
    }
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(4);
    let pages = vec![
        fences::page(),
        fences::http_page(),
        bucket::page(),
        mysql::page(),
        worker::page(),
        web_service::page(),
        migrations::page(),
        cron::page(),
        from_flock::page(),
        from_etcdctl::page(),
        from_redlock::page(),
        from_shedlock::page(),
        runner::jobs_page(),
        runner::page(),
    ];
    libtest_mimic::run(&arguments, page::tests(pages).into_iter().chain(rights::tests()).collect())
        .exit_code()
}
