//! The web service loses no edit.

use cerrojo_testbed::{PostgresServer, Process};
use cerrojo_tests::LONG;

use crate::{
    page::Page,
    program,
    site::{DATABASE, Site, comes_true, finish},
};

const ADDRESS: &str = "127.0.0.1:8080";

pub(crate) fn page() -> Page {
    let marks = ["[dependencies]", "fn main", "store init", "cargo run", "curl"];
    Page::new("docs/guides/web-service.md", &["postgres", "psql", "curl"])
        .test(marks, concurrent_edits_through_two_instances_are_all_saved)
        .test(marks, a_request_that_lost_its_lock_writes_nothing)
        .test(marks, term_finishes_the_open_request_and_releases_its_lock)
}

fn concurrent_edits_through_two_instances_are_all_saved(blocks: [&str; 5]) {
    let (site, server, instances) = start::<2>(blocks);
    let clients = [0, 1, 0, 1, 0, 1].map(|index| site.start(&instances[index].edit.repeat(5)));
    for client in clients {
        assert_eq!(finish(client, 0), ["204"; 5].join("\n"));
    }
    assert_eq!(saved_edits(&server), 30);
    assert_eq!(site.run(&instances[0].edit.replace("pages/1", "pages/2"), 0), "404");
}

fn a_request_that_lost_its_lock_writes_nothing(blocks: [&str; 5]) {
    let (site, server, [instance]) = start(blocks);
    let status = edit_with_pause(&site, &server, &instance, || {
        site.run(&format!("CERROJO_STORE={DATABASE} cerrojo break pages/1 --yes --now"), 0);
    });
    assert_eq!((status.as_str(), saved_edits(&server)), ("500", 0));
}

fn term_finishes_the_open_request_and_releases_its_lock(blocks: [&str; 5]) {
    let (site, server, [instance]) = start(blocks);
    let terminate = || instance.process.terminate().unwrap();
    let status = edit_with_pause(&site, &server, &instance, terminate);
    assert_eq!((status.as_str(), saved_edits(&server)), ("204", 1));
    finish(instance.process, 0);
    // Without a release, the lease would outlast this wait.
    site.run(&format!("CERROJO_STORE={DATABASE} cerrojo run pages/1 -w 10s -- true"), 0);
}

struct Instance {
    process: Process,
    /// The page's request, sent to this instance.
    edit: String,
}

fn start<const N: usize>(
    [manifest, source, init, run, edit]: [&str; 5],
) -> (Site, PostgresServer, [Instance; N]) {
    assert!(run.contains(ADDRESS) && edit.contains(ADDRESS));
    let (mut site, server) = Site::with_postgres();
    site.replace("cargo run", &program::command(manifest, source));
    site.run(init, 0);
    let instances = [(); N].map(|()| {
        let process = site.start(&run.replace(ADDRESS, "127.0.0.1:0"));
        let line = process.line(LONG).unwrap();
        let address = line.strip_prefix("listening on ").unwrap_or_else(|| panic!("{line}"));
        Instance { process, edit: edit.replace(ADDRESS, address) }
    });
    (site, server, instances)
}

/// Calls `meanwhile` while a request holds its lock and waits for its read. Returns the status.
fn edit_with_pause(
    site: &Site,
    server: &PostgresServer,
    instance: &Instance,
    meanwhile: impl FnOnce(),
) -> String {
    let mut blocker = site.start(&format!("exec psql -qAt {DATABASE}"));
    assert_eq!(blocker.ask("BEGIN; LOCK pages; SELECT 1;", LONG).unwrap(), "1");
    let request = site.start(&instance.edit);
    let blocked =
        "SELECT count(*) FROM pg_locks WHERE relation = 'pages'::regclass AND NOT granted";
    assert!(comes_true(|| server.superuser_sql(blocked).unwrap().trim() == "1"));
    meanwhile();
    blocker.hang_up();
    finish(request, 0)
}

fn saved_edits(server: &PostgresServer) -> usize {
    server.superuser_sql("SELECT body FROM pages").unwrap().matches("one more line").count()
}
