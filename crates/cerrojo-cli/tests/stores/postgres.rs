//! The command on PostgreSQL: a schema for each test, and the tests that only this store has.

mod init;

use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use cerrojo_testbed::{PostgresBuilder, PostgresServer, Proxy, Shared};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    suite::{self, Facts, Place, Store, Tests, round_trips::assert_job_starts_after, traced},
    world::{Running, World, answer, eventually},
};

/// May make a schema, and so a store.
const OWNER: &str = "owner";
/// May do what `cerrojo store init --grant` lets it, and nothing else.
pub(crate) const CLIENT: &str = "client";
/// Has no rights at all.
pub(crate) const STRANGER: &str = "stranger";

/// The shared server, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<PostgresServer>);

/// A schema on a server, and a folder in which the store there is the client's.
pub(crate) struct Site {
    pub(crate) server: Arc<PostgresServer>,
    pub(crate) schema: String,
    pub(crate) world: World,
}

impl Servers {
    /// A place for a store on the shared server.
    pub(crate) fn bare(&self) -> Site {
        Site::on(self.0.get_or_start(|| Ok(start(&builder()))).unwrap())
    }

    /// A store with its tables, on the shared server.
    pub(crate) fn store(&self) -> Site {
        self.bare().with_tables()
    }
}

impl Site {
    fn on(server: Arc<PostgresServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let schema = format!("test_{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let world = World::on(url(&server, CLIENT, &schema));
        Self { server, schema, world }
    }

    /// On a server of its own, which may be broken.
    pub(crate) fn alone() -> Self {
        Self::on(Arc::new(start(&builder()))).with_tables()
    }

    /// On a server with few connections.
    pub(crate) fn cramped(connections: u32) -> Self {
        let builder = builder().option("max_connections", &connections.to_string());
        Self::on(Arc::new(start(&builder))).with_tables()
    }

    fn with_tables(self) -> Self {
        self.owner().run(&["store", "init", "--grant", CLIENT]).assert_code(0);
        self
    }

    /// The URL of this store for another role.
    pub(crate) fn url(&self, role: &str) -> String {
        url(&self.server, role, &self.schema)
    }

    /// The store's URL for the role that may create it.
    pub(crate) fn owner(&self) -> World {
        World::on(self.url(OWNER))
    }

    /// Runs SQL in which `SCHEMA` means our schema, and returns the result.
    pub(crate) fn sql(&self, text: &str) -> String {
        let answer = self.server.superuser_sql(&text.replace("SCHEMA", &self.schema)).unwrap();
        answer.trim().to_owned()
    }
}

pub(crate) fn builder() -> PostgresBuilder {
    PostgresServer::builder().fast().option("max_connections", "200")
}

fn start(builder: &PostgresBuilder) -> PostgresServer {
    let server = builder.start().unwrap();
    for role in [OWNER, CLIENT, STRANGER] {
        server.create_role(role, "").unwrap();
    }
    server.superuser_sql(&format!("GRANT CREATE ON DATABASE app TO {OWNER}")).unwrap();
    server
}

/// The store's URL, with a call limit that suits a busy machine.
fn url(server: &PostgresServer, role: &str, schema: &str) -> String {
    format!("{}?schema={schema}&call_limit_ms=10000", server.url(role, "app"))
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "postgres",
            program: "postgres",
            wrong_password: "password or pg_hba.conf is wrong",
            not_there: "refused",
            tells_end: true,
            is_fenced: true,
            has_sessions: false,
        }
    }

    fn site(&self) -> Box<dyn Place> {
        Box::new(self.store())
    }

    fn alone(&self) -> Box<dyn Place> {
        Box::new(Site::alone())
    }
}

impl Place for Site {
    fn world(&self) -> &World {
        &self.world
    }

    fn server(&self) -> &dyn Breakable {
        &*self.server
    }

    fn password(&self) -> &str {
        self.server.password()
    }

    fn queue_length(&self) -> String {
        self.sql("SELECT count(*) FROM SCHEMA.lock_waiter")
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    suite::tests::<Servers>(&[TESTS, init::TESTS])
}

const TESTS: Tests<Servers> = &[
    ("a_name_broken_just_after_its_minimum_hold_began_is_released", break_after_the_renewal),
    ("more_jobs_than_there_are_connections_all_run", more_jobs_than_there_are_connections),
    ("a_user_without_a_name_is_asked_for_one_in_the_url", user_without_a_name),
    ("keywords_and_values_name_the_same_store", keywords_and_values_name_the_same_store),
    ("prune_removes_free_rows_and_no_held_ones", prune_removes_free_rows_and_no_held_ones),
    ("a_job_starts_after_four_round_trips", a_job_starts_after_four_round_trips),
    ("a_url_that_is_wrong_is_not_repeated", a_url_that_is_wrong_is_not_repeated),
];

/// Does `work` while another session holds the row of `name`. That blocks only the calls for this name, so a test
/// can stop a run between two names.
fn with_busy_row(site: &Site, name: &str, work: impl FnOnce()) {
    let sleeps = format!("wait_event = 'PgSleep' AND application_name = '{}'", site.schema);
    let hold = format!(
        "SET application_name = '{0}'; BEGIN;
         SELECT FROM {0}.lock WHERE name = '{name}' FOR UPDATE; SELECT pg_sleep(50)",
        site.schema
    );
    thread::scope(|scope| {
        scope.spawn(|| site.server.superuser_sql(&hold));
        let count = format!("SELECT count(*) FROM pg_stat_activity WHERE {sleeps}");
        eventually("the row is busy", || site.sql(&count) == "1");
        work();
        assert_eq!(site.server.terminate_backends(&sleeps).unwrap(), 1);
    });
}

/// The store keeps a broken lease until its end, which the renewal has just moved by ten minutes.
fn break_after_the_renewal(servers: &Servers) {
    let site = servers.store();
    let world = &site.world;
    let runner = world.enter("in", &["x", "-a", "y", "--ttl", "15s", "--hold-at-least", "10m"]);
    with_busy_row(&site, "y", || {
        world.let_go();
        let ends_in_ms = || answer(&world.run(&["show", "x", "--json"]))["ends_in_ms"].as_u64();
        eventually("the hold of `x` begins", || ends_in_ms() > Some(300_000));
        world.run(&["break", "x", "--yes"]).assert_code(0);
        eventually("the runner notices the break", || runner.said().contains("lost"));
    });
    runner.finish().assert_code(79);
    assert_eq!(["x", "y"].map(|name| world.attempt(&[name])), [0, 0]);
}

/// As in a container that runs with an arbitrary user id.
fn user_without_a_name(servers: &Servers) {
    let site = servers.bare();
    let (_, server) = site.world.store().split_once('@').unwrap();
    let mut command = site.world.prepare(Command::new("unshare"));
    command.args(["--map-user=54321", env!("CARGO_BIN_EXE_cerrojo"), "ls"]);
    command.env("CERROJO_STORE", format!("postgres://{server}"));
    let run = Running::start(command).finish();
    run.assert_code(69);
    assert!(run.stderr.contains("the URL names no user"), "{run:?}");
}

fn more_jobs_than_there_are_connections(_: &Servers) {
    let site = Site::cramped(20);
    let job = |_| site.world.start_script(&["x", "-w", "50s"], "echo done >> log");
    let jobs: Vec<Running> = (0..15).map(job).collect();
    jobs.into_iter().for_each(|job| job.finish().assert_code(0));
    assert_eq!(site.world.read("log").lines().count(), 15);
}

fn keywords_and_values_name_the_same_store(servers: &Servers) {
    let site = servers.store();
    let (port, password) = (site.server.port(), site.server.password());
    let words = format!(
        "postgres:host=127.0.0.1 port={port} user=client password={password} dbname=app schema={}",
        site.schema
    );
    let by_words = World::on(words);
    answer(&by_words.run(&["acquire", "x"]));
    site.world.run(&["acquire", "x", "-n"]).assert_code(75);
    let same = format!("postgresql{}", site.world.store().strip_prefix("postgres").unwrap());
    World::on(same).run(&["show", "x"]).assert_code(0);
}

fn prune_removes_free_rows_and_no_held_ones(servers: &Servers) {
    let site = servers.store();
    for name in ["a", "b", "c"] {
        site.world.run_script(&[name], "true").assert_code(0);
    }
    answer(&site.world.run(&["acquire", "held"]));
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 3);
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 0);
    assert_eq!(site.sql("SELECT name FROM SCHEMA.lock"), "held");
}

/// TCP's handshake, the login, the greeting and the acquire. TLS and a password would add theirs.
fn a_job_starts_after_four_round_trips(_: &Servers) {
    let server = start(&builder().hba("host all all 127.0.0.1/32 trust"));
    let site = Site::on(Arc::new(server)).with_tables();
    let proxy = Proxy::start(site.server.port()).unwrap();
    let url = site.url(CLIENT).replace(&site.server.address(), &proxy.address());
    assert_job_starts_after(4, &proxy, &World::on(format!("{url}&sslmode=disable")));
}

fn a_url_that_is_wrong_is_not_repeated(_: &Servers) {
    for store in [
        "postgres://ann:hush-hush@h/app?pool=3",
        "postgres://ann:hush-hush@h:port/app",
        "postgres:host=h password='hush-hush",
        "postgres:host=h password=hush-hush sslmode=perhaps",
        "postgres:hush-hush",
    ] {
        for arguments in [&["ls"][..], &["store", "init"], &["store", "init", "--print"]] {
            let run = traced(&World::on(store.to_owned()), arguments);
            run.assert_code(69);
            assert!(!run.stderr.contains("hush-hush"), "{run:?}");
        }
    }
}
