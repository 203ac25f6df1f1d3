//! The command on Redis: a server for each test, and the tests that only this store has.

mod redlock;

use cerrojo_testbed::{Proxy, RedisServer};
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;
use serde_json::Value;

use crate::{
    suite::{self, Facts, Place, Store, Tests, check_token, round_trips::assert_job_starts_after},
    world::{World, eventually},
};

/// The password of every server here.
pub(crate) const PASSWORD: &str = "hush-hush";

/// Nothing is shared.
#[derive(Default)]
pub(crate) struct Servers;

/// A server, and a folder in which its URL is the store.
pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) server: RedisServer,
}

impl Servers {
    pub(crate) fn store(&self) -> Site {
        Site::alone()
    }
}

impl Site {
    pub(crate) fn alone() -> Self {
        let server = RedisServer::builder().password(PASSWORD).start().unwrap();
        let world = World::on(format!("redis://:{PASSWORD}@{}", server.address()));
        Self { world, server }
    }
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "redis",
            program: "redis-server",
            wrong_password: "user or password is wrong",
            not_there: "refused",
            tells_end: true,
            is_fenced: false,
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
        &self.server
    }

    fn password(&self) -> &str {
        PASSWORD
    }

    fn queue_length(&self) -> String {
        self.server.command(&["ZCARD", "cerrojo:{x}:line"]).unwrap().to_string()
    }
}

pub(crate) fn tests() -> Vec<Trial> {
    suite::tests::<Servers>(&[redlock::TESTS, TESTS])
}

const TESTS: Tests<Servers> = &[
    ("a_command_gets_no_token_and_no_store_id", a_command_gets_no_token_and_no_store_id),
    ("holding_without_a_command_tells_no_token", holding_without_a_command_tells_no_token),
    ("fenced_refuses_it", fenced_refuses_it),
    ("there_is_nothing_to_make", there_is_nothing_to_make),
    ("a_lock_without_an_end_is_freed_as_its_break_says", a_lock_without_an_end),
    ("a_run_says_why_its_renewals_fail", a_run_says_why_its_renewals_fail),
    ("a_job_starts_after_three_round_trips", a_job_starts_after_three_round_trips),
    ("a_nested_run_does_not_wait_for_its_outer_run_on_a_slow_store", nested_on_a_slow_store),
];

fn a_command_gets_no_token_and_no_store_id(servers: &Servers) {
    let site = servers.store();
    let script = "echo $CERROJO_LOCK ${CERROJO_TOKEN-none} ${CERROJO_STORE_ID-none}; exit 7";
    let run = site.world.run_script(&["x"], script);
    run.assert_code(7);
    assert_eq!(run.stdout, "x none none\n");
    site.world.run(&["show", "x"]).assert_code(1);
}

fn holding_without_a_command_tells_no_token(servers: &Servers) {
    let site = servers.store();
    let holder = site.world.start(&["run", "x", "--json"]);
    eventually("it says that it holds", || holder.told().ends_with('\n'));
    let held: Value = serde_json::from_str(&holder.told()).unwrap();
    check_token(servers, &held);
    holder.signal(rustix::process::Signal::TERM);
    holder.finish().assert_code(0);
}

fn fenced_refuses_it(servers: &Servers) {
    let site = servers.store();
    let own = std::process::id().to_string();
    let cases: &[&[&str]] = &[
        &["run", "x", "--fenced", "--", "touch", "ran"],
        &["acquire", "x", "--fenced"],
        &["acquire", "x", "--fenced", "--pid", &own],
    ];
    for arguments in cases {
        let run = site.world.run(arguments);
        run.assert_code(69);
        assert!(run.stderr.contains("no fencing token"), "{run:?}");
    }
    assert!(!site.world.path("ran").exists());
    site.world.run(&["show", "x"]).assert_code(1);
}

fn there_is_nothing_to_make(servers: &Servers) {
    let site = servers.store();
    site.world.run(&["store", "init"]).assert_code(0);
    site.world.run(&["store", "init", "--grant", "somebody"]).assert_code(69);
}

/// redis-py creates a lock without an expiry unless it is given a timeout.
fn a_lock_without_an_end(servers: &Servers) {
    let site = servers.store();
    site.server.command(&["SET", "x", &"0f".repeat(16)]).unwrap();
    let world = World::on(format!("{}?format=redis-py", site.world.store()));
    let broken = world.run(&["break", "x", "--yes"]);
    broken.assert_code(0);
    assert!(broken.stdout.contains("only --now frees it"), "{broken:?}");
    world.run(&["show", "x"]).assert_code(0);
    world.run(&["break", "x", "--yes", "--now"]).assert_code(0);
    world.run(&["show", "x"]).assert_code(1);
}

/// The store answers each renewal, but with an error.
fn a_run_says_why_its_renewals_fail(servers: &Servers) {
    let site = servers.store();
    let holder = site.world.enter("in", &["x", "--ttl", "4s", "--json"]);
    site.server.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    let run = holder.finish();
    run.assert_code(79);
    let first = run.stderr.lines().find(|line| line.starts_with('{')).unwrap();
    let first: Value = serde_json::from_str(first).unwrap();
    let message = first["warning"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("renewals of `x` fail") && message.contains("replica"), "{run:?}");
}

// Proves: self-wait
fn nested_on_a_slow_store(servers: &Servers) {
    let site = servers.store();
    let proxy = Proxy::start(site.server.port()).unwrap();
    proxy
        .delay(cerrojo_testbed::Direction::ToClient, std::time::Duration::from_millis(1_200))
        .unwrap();
    let slow = format!("redis://:{}@{}?call_limit_ms=5000", PASSWORD, proxy.address());
    let inner =
        [env!("CARGO_BIN_EXE_cerrojo"), "--store", &slow, "run", "x", "-w", "40s", "--", "true"];
    let run = site.world.run(&[&["run", "x", "-s", "--"], &inner[..]].concat());
    assert!(run.code() == 75 && run.stderr.contains("deadlock"), "{run:?}");
}

/// They are TCP's handshake, the login with all checks, and the acquire. The server knows the script from the first attempt.
fn a_job_starts_after_three_round_trips(servers: &Servers) {
    let site = servers.store();
    let proxy = Proxy::start(site.server.port()).unwrap();
    let world = World::on(format!("redis://:{PASSWORD}@{}", proxy.address()));
    assert_job_starts_after(3, &proxy, &world);
}
