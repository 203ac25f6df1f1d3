//! Commands with the effect of ShedLock's, beside Cerrojo. ShedLock itself does not run.

use cerrojo_testbed::{RedisServer, Reply};

use crate::{
    cron, launch,
    page::Page,
    site::{DATABASE, RUN, Site, finish},
};

const TABLE: &str =
    "CREATE TABLE shedlock (name text PRIMARY KEY, lock_until timestamp, locked_by text);
    INSERT INTO shedlock VALUES ('report', '2000-01-01', 'jvm')";
const ACQUIRE: &str =
    "UPDATE shedlock SET lock_until = timezone('utc', now()) + '50 min', locked_by = 'jvm'
    WHERE name = 'report' AND lock_until <= timezone('utc', now())";
const RELEASE: &str = "UPDATE shedlock SET lock_until = timezone('utc', now())
    WHERE name = 'report' AND locked_by = 'jvm'";

const KEY: &str = "job-lock:default:report";
const VALUE: &str = "ADDED:2026-01-01T00:00:00.000Z@jvm:00112233-4455-6677-8899-aabbccddeeff";

pub(crate) fn page() -> Page {
    Page::new("docs/guides/from-shedlock.md", &["postgres", "psql", "redis-server", "cc"])
        .test(["UPDATE", "0 * * * *"], the_statement_stops_the_old_task_and_cron_takes_over)
        .test(["redis://"], both_share_a_lock_on_redis)
}

fn the_statement_stops_the_old_task_and_cron_takes_over([stop, crontab]: [&str; 2]) {
    let (site, _server) = Site::with_postgres();
    let statements = [TABLE, ACQUIRE, stop, RELEASE, stop, RELEASE, ACQUIRE];
    site.write("switch.sql", &statements.join(";\n"));
    let output = site.run(&format!("psql {DATABASE} -v ON_ERROR_STOP=1 -f switch.sql"), 0);
    assert_eq!(launch::values(&output, "UPDATE "), ["1", "0", "1", "1", "0", "0"]);
    site.run(&format!("CERROJO_STORE={DATABASE} cerrojo store init"), 0);
    cron::assert_runs_once(&site, &launch::crontab(crontab));
}

fn both_share_a_lock_on_redis([script]: [&str; 1]) {
    let (mut site, server) = (Site::new(), RedisServer::start().unwrap());
    site.replace("redis.example:6379", &server.address());
    let acquire = || server.command(&["SET", KEY, VALUE, "NX", "PX", "3000000"]).unwrap();
    assert_ne!(acquire(), Reply::Nil);
    site.run(script, 0);
    assert_eq!(site.read("log"), "");
    site.run(&format!("{}\ncerrojo show {KEY}", script.lines().next().unwrap()), 1);
    assert_eq!(server.command(&["DEL", KEY]).unwrap(), Reply::Integer(1));

    let holder = site.hold(script);
    assert_eq!(acquire(), Reply::Nil);
    site.end_jobs();
    finish(holder, 0);
    assert_eq!((acquire(), site.read("log").as_str()), (Reply::Nil, RUN));
}
