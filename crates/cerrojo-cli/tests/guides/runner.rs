//! The scripts of docs/cli.md and docs/jobs.md.

use crate::{
    page::Page,
    site::{RUN, Site},
};

pub(crate) fn page() -> Page {
    Page::new("docs/cli.md", &[])
        .test(["--any"], each_of_the_first_examples_runs_its_job)
        .test(["case $code"], the_script_explains_only_failures)
        .test(["-E 200"], a_held_lock_gets_its_own_code)
        .test(["--fenced"], the_job_gets_a_token)
        .test(["cerrojo lead"], a_leader_holds_its_name)
        // `the_script_of_the_reference_works` in the program `cli` runs this block.
        .tested_elsewhere("cerrojo acquire")
}

pub(crate) fn jobs_page() -> Page {
    Page::new("docs/jobs.md", &["cc"])
        .test(["--once-per", "jobs check"], only_a_forgotten_job_runs_again)
}

fn only_a_forgotten_job_runs_again([jobs, looks]: [&str; 2]) {
    let site = Site::new();
    site.set_hour(12);
    site.end_jobs();
    let output = site.run(&[jobs, looks, jobs].concat(), 0);
    assert!(output.contains("cleanup for 2026-06-01T12:00:00Z, attempt 1: succeeded"), "{output}");
    assert_eq!(site.read("log"), RUN.repeat(4));
}

fn each_of_the_first_examples_runs_its_job([script]: [&str; 1]) {
    let site = Site::new();
    site.end_jobs();
    site.run(script, 0);
    assert_eq!(site.read("log"), RUN.repeat(script.lines().count()));
}

fn the_script_explains_only_failures([script]: [&str; 1]) {
    let site = Site::new();
    assert_eq!(site.assert_excludes(script, script, 0), "");
    site.write("fail", "");
    assert!(site.run(script, 3).ends_with("failed with 3"));
    site.remove("report.sh");
    assert!(site.run(script, 127).ends_with("could not be started"));
}

fn a_held_lock_gets_its_own_code([script]: [&str; 1]) {
    assert_eq!(Site::new().assert_excludes(script, script, 0), "still running");
}

fn a_leader_holds_its_name([script]: [&str; 1]) {
    Site::new().assert_excludes(script, "cerrojo run indexer -n -- ./indexer", 75);
}

fn the_job_gets_a_token([script]: [&str; 1]) {
    let output = Site::new().run(script, 0);
    let token = output.strip_prefix("token ").and_then(|rest| rest.strip_suffix(" of report"));
    assert!(token.is_some_and(|token| token.parse::<u64>().is_ok()), "{output}");
}
