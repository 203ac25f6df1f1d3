//! A release is migrated once, and before the application.

use crate::{
    launch,
    page::Page,
    site::{DATABASE, RUN, Site, comes_true, finish},
};

pub(crate) fn page() -> Page {
    Page::new("docs/guides/migrations.md", &["postgres", "systemd-analyze"])
        .test(["kind: Secret", "kind: Job"], jobs_migrate_once)
        .test(["kind: Secret", "kind: Deployment"], init_containers_migrate_once)
        .test(["CERROJO_STORE=", "[Service]"], units_migrate_once)
}

fn jobs_migrate_once([secret, job]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    deploy(&site, &launch::pod(job, secret));
}

fn init_containers_migrate_once([secret, deployment]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    deploy(&site, &launch::pod(deployment, secret));
    assert_eq!(site.read("shops").lines().count(), 4);
}

fn units_migrate_once([environment, unit]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    site.write("shop.env", environment);
    deploy(&site, &launch::service(&site, unit));
    assert_eq!(site.read("shops").lines().count(), 4);
}

/// Three instances start together on an empty database. Then the next release's migration fails twice, and an old instance restarts.
fn deploy(site: &Site, script: &str) {
    let instances = [(); 3].map(|()| site.start(script));
    assert!(comes_true(|| !site.read("log").is_empty()));
    site.await_waiters(DATABASE, "shop/migrate", 2);
    assert_eq!([site.read("log"), site.read("shops")], ["begin\n", ""]);
    site.end_jobs();
    for instance in instances {
        finish(instance, 0);
    }
    assert_eq!(site.read("log"), RUN);
    let environment = site.read("job.env");
    assert!(environment.contains("DATABASE_URL=") && !environment.contains("CERROJO_STORE="));
    site.write("fail", "");
    let next = script.replace("v7", "v8");
    for (script, code) in [(next.as_str(), 3), (&next, 3), (script, 0)] {
        site.run(script, code);
    }
    assert_eq!(site.read("log"), RUN.repeat(3));
}
