//! A scheduled job runs on one of several machines.

use std::time::Duration;

use crate::{
    launch,
    page::{self, Page},
    site::{DATABASE, RUN, Site, comes_true, finish},
};

pub(crate) fn page() -> Page {
    Page::new("docs/guides/cron.md", &["postgres", "systemd-analyze", "cc"])
        .test(["store init", "* /usr/bin/cerrojo", "jobs check"], the_crontab_runs_the_job_once)
        .test(["store init", "[Service]", "[Timer]"], the_timer_runs_the_job_once)
        .test(["store init", "kind: CronJob"], the_cron_job_runs_the_job_once)
        .test(["[Service]", "[Timer]"], the_packaged_units_equal_those_of_the_page)
}

fn the_crontab_runs_the_job_once([init, crontab, check]: [&str; 3]) {
    let (site, server) = Site::with_postgres();
    site.run(&format!("{init}{check}"), 1);
    let script = launch::crontab(crontab);
    assert_runs_once(&site, &script);
    site.run(&format!("{init}{check}"), 0);
    server.stop().unwrap();
    assert_ne!(site.run(&script, 69), "");
    assert_eq!(site.read("log"), RUN);
}

fn the_timer_runs_the_job_once([init, service, timer]: [&str; 3]) {
    let (site, _server) = Site::with_postgres();
    site.run(init, 0);
    site.write("report.env", &format!("CERROJO_STORE={DATABASE}"));
    let script = launch::service(&site, service);
    launch::verify(&site, timer);
    assert_runs_once(&site, &script);
}

fn the_cron_job_runs_the_job_once([init, manifests]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    site.run(init, 0);
    let (secret, manifest) = manifests.split_once("---\n").unwrap();
    let pod = launch::pod(manifest, secret);
    // A fourth pod has no attempt left, and does not hide the failure.
    assert_eq!(fail_an_hour(&site, &pod, &[3, 3, 3, 3]), RUN.repeat(3));
    let pods = [site.hold(&pod), site.start(&pod)];
    site.await_waiters(DATABASE, "report", 1);
    site.end_jobs();
    assert_eq!(pods.map(|pod| finish(pod, 0)), ["", ""]);
    assert_eq!(site.read("log"), RUN);
}

fn the_packaged_units_equal_those_of_the_page([service, timer]: [&str; 2]) {
    assert_eq!(page::read("packaging/systemd/report.service"), service);
    assert_eq!(page::read("packaging/systemd/report.timer"), timer);
}

/// In one hour the job fails. In the next, three machines start together and one starts late. In the third, the job still runs.
pub(crate) fn assert_runs_once(site: &Site, script: &str) {
    assert_eq!(fail_an_hour(site, script, &[3, 0]), RUN);
    let mut machines = Vec::from([(); 3].map(|()| site.start(script)));
    assert!(comes_true(|| {
        for skipped in machines.extract_if(.., |machine| machine.wait(Duration::ZERO).is_ok()) {
            assert_eq!(finish(skipped, 0), "", "cron would send mail");
        }
        machines.len() == 1
    }));
    site.set_hour(3);
    assert!(site.run(script, 75).contains("has not ended"));
    site.set_hour(2);
    site.end_jobs();
    finish(machines.remove(0), 0);
    assert_eq!([site.run(script, 0), site.read("log")], ["", RUN]);
}

/// Starts the script for each of these exit codes, with a job that fails, and returns the log. Then the next hour begins.
fn fail_an_hour(site: &Site, script: &str, codes: &[i32]) -> String {
    site.set_hour(1);
    site.write("fail", "");
    site.end_jobs();
    codes.iter().for_each(|code| drop(site.run(script, *code)));
    let log = site.read("log");
    ["fail", "go", "log"].iter().for_each(|name| site.remove(name));
    site.set_hour(2);
    log
}
