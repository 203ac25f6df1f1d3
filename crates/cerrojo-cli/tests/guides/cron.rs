//! A scheduled job runs on one of several machines.

use std::time::Duration;

use crate::{
    launch,
    page::{self, Page},
    site::{DATABASE, RUN, Site, comes_true, finish},
};

pub(crate) fn page() -> Page {
    Page::new("docs/guides/cron.md", &["postgres", "systemd-analyze"])
        .test(["store init", "* /usr/bin/cerrojo"], the_crontab_runs_the_job_once)
        .test(["store init", "[Service]", "[Timer]"], the_timer_runs_the_job_once)
        .test(["store init", "kind: CronJob"], the_cron_job_runs_the_job_once)
        .test(["[Service]", "[Timer]"], the_packaged_units_equal_those_of_the_page)
}

fn the_crontab_runs_the_job_once([init, crontab]: [&str; 2]) {
    let (site, server) = Site::with_postgres();
    site.run(init, 0);
    let script = launch::crontab(crontab);
    assert_eq!(assert_runs_once(&site, &script, 0), "", "cron would send mail");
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
    let skipped = launch::values(service, "SuccessExitStatus=")[0].parse().unwrap();
    assert_runs_once(&site, &script, skipped);
}

fn the_cron_job_runs_the_job_once([init, manifests]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    site.run(init, 0);
    let (secret, manifest) = manifests.split_once("---\n").unwrap();
    assert_runs_once(&site, &launch::pod(manifest, secret), 0);
}

fn the_packaged_units_equal_those_of_the_page([service, timer]: [&str; 2]) {
    assert_eq!(page::read("packaging/systemd/report.service"), service);
    assert_eq!(page::read("packaging/systemd/report.timer"), timer);
}

/// After a failed run, three machines start together and one starts late. Returns the output of the late one.
pub(crate) fn assert_runs_once(site: &Site, script: &str, skipped: i32) -> String {
    fail_once(site, script);
    let mut machines = Vec::from([(); 3].map(|()| site.start(script)));
    assert!(comes_true(|| {
        machines.retain_mut(|machine| {
            let ended = machine.wait(Duration::ZERO);
            ended.inspect(|status| assert_eq!(status.code(), Some(skipped))).is_err()
        });
        machines.len() == 1
    }));
    site.end_jobs();
    finish(machines.remove(0), 0);
    let late = site.run(script, skipped);
    assert_eq!(site.read("log"), RUN);
    late
}

fn fail_once(site: &Site, script: &str) {
    site.write("fail", "");
    site.end_jobs();
    site.run(script, 3);
    ["fail", "go", "log"].iter().for_each(|name| site.remove(name));
}
