//! The real node-redlock, and the commands of RedLock.NET and redsync, beside Cerrojo.

use std::os::unix::fs::symlink;

use cerrojo_testbed::RedisServer;

use crate::{
    page::{self, Page},
    program,
    site::{RUN, Site, finish},
};

const PAGE: &str = "docs/guides/from-redlock.md";
const PACKAGES: &str = "target/peers/node/node_modules";
const OLD: &str = "exec node report.mjs";

/// A value in the form of each library, in the order of the page's table.
const VALUES: [&str; 3] = [
    "00112233-4455-6677-8899-aabbccddeeff",
    "ABEiM0RVZneImaq7zN3u/w==",
    "00112233445566778899aabbccddeeff",
];

/// Has the effect of their release scripts.
const RELEASE: &str = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])";

pub(crate) fn page() -> Page {
    let library = page::repository(PACKAGES).join("redlock/package.json");
    let marks = ["import", "cerrojo run", "[dependencies]", "fn main"];
    Page::new(PAGE, &["redis-server", "node", library.to_str().unwrap()])
        .test(["import", "cerrojo run"], node_redlock_and_the_shell_exclude_each_other)
        .test(marks, the_rust_program_waits_for_node_redlock)
        .test(["cerrojo run"], each_format_and_the_commands_of_its_library_exclude_each_other)
}

fn node_redlock_and_the_shell_exclude_each_other([old, new]: [&str; 2]) {
    let (site, _nodes) = start();
    site.write("report.mjs", old);
    site.assert_excludes(OLD, new, 75);
    let refusal = site.assert_excludes(new, OLD, 1);
    assert!(refusal.contains("unable to achieve a quorum"), "{refusal}");
}

fn the_rust_program_waits_for_node_redlock([old, new, manifest, source]: [&str; 4]) {
    let (site, nodes) = start();
    site.write("report.mjs", old);
    let (holder, export) = (site.hold(OLD), new.lines().next().unwrap());
    let waiter = site.start(&format!("{export}\n{} >> log", program::command(manifest, source)));
    site.await_waiters(export.split('\'').nth(1).unwrap(), "report", 1);
    site.end_jobs();
    finish(holder, 0);
    finish(waiter, 0);
    assert_eq!(site.read("log"), format!("{RUN}writing the report\n"));
    assert!(count(&nodes, &["EXISTS", "report"], "0") >= 2);
}

fn each_format_and_the_commands_of_its_library_exclude_each_other([new]: [&str; 1]) {
    for (row, [_, format, key, _]) in page::table(PAGE, "Library").iter().enumerate() {
        let (site, nodes) = start();
        let new = new.replace("format=node-redlock", format);
        let acquire = || count(&nodes, &["SET", key, VALUES[row], "NX", "PX", "60000"], "OK");
        let release = || count(&nodes, &["EVAL", RELEASE, "1", key, VALUES[row]], "1");
        assert_eq!(acquire(), 3);
        site.run(&new, 75);
        // With keys of their own prefix, the page gives this format to users of any library.
        let whole_key = new.replace("run report", &format!("run {key}"));
        site.run(&whole_key.replace(format, "format=redsync"), 75);
        assert_eq!(release(), 3);
        let holder = site.hold(&new);
        assert!(acquire() < 2 && release() < 2);
        site.end_jobs();
        finish(holder, 0);
        assert!(acquire() >= 2);
    }
}

fn start() -> (Site, [RedisServer; 3]) {
    let mut site = Site::new();
    let nodes = ["a", "b", "c"].map(|host| {
        let node = RedisServer::start().unwrap();
        site.replace(&format!("{host}.example:6379"), &node.address());
        node
    });
    // Servers that have just started would have no vote for a minute.
    site.replace("?format=", "?restart_grace_ms=0&format=");
    symlink(page::repository(PACKAGES), site.path("node_modules")).unwrap();
    (site, nodes)
}

/// How many nodes give this reply to the command.
fn count(nodes: &[RedisServer], command: &[&str], reply: &str) -> usize {
    let replies = nodes.iter().map(|node| node.command(command).unwrap().to_string());
    replies.filter(|text| text == reply).count()
}
