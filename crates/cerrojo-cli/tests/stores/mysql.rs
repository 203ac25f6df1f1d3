//! The command on MariaDB or MySQL: a database for each test, and the tests that only this store has.

mod init;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cerrojo_testbed::{MySqlServer, Proxy, Shared};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;

use crate::{
    suite::{
        self, Facts, Place, Store, Tests, as_owner, queue, round_trips::assert_job_starts_after,
        traced,
    },
    world::{World, answer, eventually},
};

/// Has all rights in each test's database, and may grant them.
const OWNER: &str = "owner";
/// May do what `cerrojo store init --grant` lets it, and nothing else.
const CLIENT: &str = "client";
/// Has no rights at all.
const STRANGER: &str = "stranger";
/// The password of all three accounts.
const PASSWORD: &str = "kept-from-all-logs";

/// The shared server, started on first use.
#[derive(Default)]
struct Servers(Shared<MySqlServer>);

/// A database on a server, and a folder in which the store there is the client's.
struct Site {
    server: Arc<MySqlServer>,
    database: String,
    world: World,
}

impl Servers {
    /// An empty database on the shared server.
    fn bare(&self) -> Site {
        Site::on(self.0.get_or_start(start).unwrap())
    }

    /// A store with its table, on the shared server.
    fn store(&self) -> Site {
        self.bare().with_table()
    }
}

impl Site {
    fn on(server: Arc<MySqlServer>) -> Self {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let database = format!("site{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let grant = format!("GRANT ALL ON {database}.* TO {OWNER} WITH GRANT OPTION");
        server.sql(&format!("CREATE DATABASE {database}; {grant}")).unwrap();
        let world = World::on(url(CLIENT, server.port(), &database));
        Self { server, database, world }
    }

    /// On a server of its own, which may be broken.
    fn alone() -> Self {
        Self::on(Arc::new(start().unwrap())).with_table()
    }

    fn with_table(self) -> Self {
        self.world_of(OWNER).run(&["store", "init", "--grant", CLIENT]).assert_code(0);
        self
    }

    /// The same store for another account.
    fn world_of(&self, account: &str) -> World {
        World::on(url(account, self.server.port(), &self.database))
    }

    /// Runs SQL in our database as the administrator, and returns the result.
    fn sql(&self, text: &str) -> String {
        self.server.sql(&format!("USE {};\n{text}", self.database)).unwrap()
    }
}

fn start() -> io::Result<MySqlServer> {
    let server = MySqlServer::start()?;
    let create = |account| format!("CREATE USER {account} IDENTIFIED BY '{PASSWORD}';");
    server.sql(&[OWNER, CLIENT, STRANGER].map(create).concat())?;
    Ok(server)
}

/// The store's URL, with a call limit that suits a busy machine.
fn url(account: &str, port: u16, database: &str) -> String {
    format!("mysql://{account}:{PASSWORD}@127.0.0.1:{port}/{database}?call_limit_ms=10000")
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "mysql",
            program: "mariadbd",
            wrong_password: "check the account, its password",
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

    /// A dead waiter stays while it is in nobody's way.
    fn left_out(&self) -> &'static [&'static str] {
        &["dead_waiters_leave_whatever_their_ttl"]
    }
}

impl Place for Site {
    fn world(&self) -> &World {
        &self.world
    }

    fn server(&self) -> &dyn Breakable {
        self
    }

    fn password(&self) -> &str {
        PASSWORD
    }

    fn queue_length(&self) -> String {
        self.world.objects(&["show", "x"])[0]["waiting"].to_string()
    }
}

impl Breakable for Site {
    fn port(&self) -> u16 {
        self.server.port()
    }

    fn kill(&self) -> io::Result<()> {
        self.server.kill()
    }

    fn stop(&self) -> io::Result<()> {
        self.server.stop()
    }

    fn restart(&self) -> io::Result<()> {
        self.server.restart()
    }

    fn freeze(&self) -> io::Result<()> {
        self.server.freeze()
    }

    fn thaw(&self) -> io::Result<()> {
        self.server.thaw()
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    suite::tests::<Servers>(&[TESTS, init::TESTS])
}

const TESTS: Tests<Servers> = &[
    // Proves: dead-waiters
    ("dead_waiters_are_evicted_by_those_whom_they_block", |servers| {
        queue::dead_waiters_are_evicted(&servers.store().world);
    }),
    ("the_scheme_mariadb_names_the_same_store", the_scheme_mariadb_names_the_same_store),
    ("a_url_that_is_wrong_is_not_repeated", a_url_that_is_wrong_is_not_repeated),
    ("the_user_is_warned_once_of_a_server_that_does_not_sync", a_server_that_does_not_sync),
    ("prune_removes_free_rows_and_no_held_ones", prune_removes_free_rows_and_no_held_ones),
    ("a_job_starts_after_six_round_trips", a_job_starts_after_six_round_trips),
    ("commands_leave_no_aborted_connection_in_the_servers_log", no_aborted_connection),
];

fn the_scheme_mariadb_names_the_same_store(servers: &Servers) {
    let site = servers.bare();
    let renamed = |world: &World| World::on(world.store().replacen("mysql:", "mariadb:", 1));
    renamed(&site.world_of(OWNER)).run(&["store", "init", "--grant", CLIENT]).assert_code(0);
    let told = answer(&renamed(&site.world).run(&["acquire", "x", "--ttl", "10m"]));
    assert_eq!(site.world.attempt(&["x"]), 75);
    as_owner(&site.world, &told, &["release", "x"]).assert_code(0);
    assert_eq!(renamed(&site.world).attempt(&["x"]), 0);
}

/// `--print` comes first because it sends nothing. So a URL that is accepted by mistake never leads to a connection.
fn a_url_that_is_wrong_is_not_repeated(_: &Servers) {
    for store in [
        "mysql://ann:hush-hush@h/app?pool=3",
        "mysql://ann:hush-hush@h:port/app",
        "mysql://ann:hush-hush@h",
        "mysql://ann:hush-hush/app",
        "mysql://ann:1/hush-hush@h/app",
        "mysql://ann:1?hush-hush@h/app",
        "mysql://ann:hush-hush@tcp(h:3306)/app",
        "mariadb://h/app?user=ann&password=hush-hush&ssl-mode=perhaps",
        "mysql:server=h;uid=ann;pwd=hush-hush",
        "mysql:hush-hush",
    ] {
        for arguments in [&["store", "init", "--print"][..], &["store", "init"], &["ls"]] {
            let run = traced(&World::on(store.to_owned()), &[arguments, &["--json"]].concat());
            run.assert_code(69);
            assert!(run.stderr.contains("\"kind\":\"invalid\""), "{store}: {run:?}");
            assert!(!run.stderr.contains("hush-hush"), "{store}: {run:?}");
        }
    }
}

fn a_server_that_does_not_sync(_: &Servers) {
    let site = Site::alone();
    assert_eq!(site.world.run_script(&["x"], "true").stderr, "");
    site.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 2");
    for arguments in [&["store", "init"][..], &["run", "x", "--", "true"], &["acquire", "x"]] {
        let run = site.world.run(arguments);
        run.assert_code(0);
        assert_eq!(run.stderr.matches("innodb_flush_log_at_trx_commit=2").count(), 1, "{run:?}");
        assert!(run.stderr.contains("set it to 1") && !run.stderr.contains(PASSWORD), "{run:?}");
    }
}

fn prune_removes_free_rows_and_no_held_ones(servers: &Servers) {
    let site = servers.store();
    for name in ["a", "b", "c"] {
        site.world.run_script(&[name], "true").assert_code(0);
    }
    answer(&site.world.run(&["acquire", "held", "--ttl", "10m"]));
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 3);
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 0);
    assert_eq!(site.sql("SELECT DISTINCT name FROM cerrojo_lock WHERE name <> ''"), "held");
    assert_eq!(["a", "held"].map(|name| site.world.attempt(&[name])), [0, 75]);
}

/// TCP's handshake, the login, the session's settings, the store's id, and the lock's read and write. TLS would add its own.
fn a_job_starts_after_six_round_trips(servers: &Servers) {
    let site = servers.store();
    // An account's first login to Oracle's server takes more round trips.
    site.world.run(&["ls"]).assert_code(0);
    let proxy = Proxy::start(site.server.port()).unwrap();
    let url = url(CLIENT, proxy.port(), &site.database) + "&ssl-mode=DISABLED";
    assert_job_starts_after(6, &proxy, &World::on(url));
}

/// MariaDB logs each connection that ends without a goodbye, so a job that cron starts each minute would fill its error log.
fn no_aborted_connection(_: &Servers) {
    let site = Site::alone();
    let world = World::on(format!("{}&ssl-mode=DISABLED", site.world.store()));
    let aborted = || {
        let others = "SELECT COUNT(*) FROM information_schema.processlist WHERE host LIKE '127.%'";
        eventually("the server has seen each connection end", || site.sql(others) == "0");
        let lines = site.server.log().unwrap().matches("Aborted connection").count();
        (site.sql("SHOW GLOBAL STATUS LIKE 'Aborted%'"), lines)
    };
    let before = aborted();
    let check = |command: &str| assert_eq!(aborted(), before, "after `{command}`");
    world.run(&["ls"]).assert_code(0);
    check("ls");
    let told = answer(&world.run(&["acquire", "x", "--ttl", "10m"]));
    check("acquire");
    assert_eq!(world.attempt(&["x"]), 75);
    check("run, refused");
    as_owner(&world, &told, &["release", "x"]).assert_code(0);
    check("release");
    world.run_script(&["x"], "true").assert_code(0);
    check("run");
}
