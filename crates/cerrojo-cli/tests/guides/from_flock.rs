//! The real `flock` beside Cerrojo.

use crate::{
    page::{self, Page},
    site::{Site, finish},
};

const PAGE: &str = "docs/guides/from-flock.md";

pub(crate) fn page() -> Page {
    Page::new(PAGE, &["flock"])
        .test([], both_exit_with_the_codes_of_the_table)
        .test(["--pid"], a_script_holds_its_lock_until_it_ends)
        .test([".lock /usr", ".lock cerrojo", "-n -- "], each_step_excludes_the_next)
}

fn both_exit_with_the_codes_of_the_table([]: [&str; 0]) {
    let (free, held) = (Site::new(), Site::new());
    let holder = held.hold("flock job.lock cerrojo run job -- ./report");
    for [state, theirs, their_code, ours, our_code] in page::table(PAGE, "The lock is") {
        let site = if state == "free" { &free } else { &held };
        site.run(&theirs, their_code.parse().unwrap());
        site.run(&ours, our_code.parse().unwrap());
    }
    held.end_jobs();
    finish(holder, 0);
}

fn a_script_holds_its_lock_until_it_ends([script]: [&str; 1]) {
    let site = Site::new();
    site.assert_excludes(script, "cerrojo run report -n -- ./report", 75);
    site.run("cerrojo run report --wait 15s -- true", 0);
}

fn each_step_excludes_the_next([old, both, new]: [&str; 3]) {
    for (holder, other, code) in [(old, both, 1), (both, old, 1), (both, new, 75), (new, both, 1)] {
        Site::new().assert_excludes(holder, other, code);
    }
}
