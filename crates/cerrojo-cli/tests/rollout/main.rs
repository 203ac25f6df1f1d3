//! A fleet that is being replaced: the program of an earlier release and today's take turns on one lock. No update is lost, and tokens rise.
//! Then today's program takes shares of names that the earlier one uses too. If the earlier one has them, the same happens in a bucket, and
//! through the server of each of the two. Otherwise those tests are ignored.
//!
//! `CERROJO_TEST_RELEASED` says where the earlier program is; `cargo xtask long` builds it. Without it the tests are ignored.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that watches other processes polls, and its own clock decides nothing"
)]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "tests"
)]
#![cfg(target_os = "linux")]

mod fences;
mod jobs;
mod queue;
mod shares;
#[path = "../cli/world.rs"]
#[allow(dead_code, reason = "each test target uses a part")]
mod world;

use std::{
    env, fs, io,
    process::{Command, ExitCode, ExitStatus},
    time::{Duration, Instant},
};

use cerrojo_testbed::{Port, Request, need};
use cerrojo_tests::stores::{Running, STORES};
use libtest_mimic::{Arguments, Trial};
use world::World;

const RELEASED: &str = "CERROJO_TEST_RELEASED";

/// How often the lock must pass from each program to the other.
const HAND_OFFS: usize = 100;

/// The time limit for the hand-offs. Only a failing test comes near it.
const LIMIT: Duration = Duration::from_secs(300);

/// One client: it counts up a number that only the lock protects, and notes who it was, by which token.
const CLIENT: &str = r#"
while [ ! -e stop ]; do
    "$0" run counter --ttl 10s -- sh -c 'n=$(cat count); echo $((n + 1)) > count; echo "$0 ${CERROJO_TOKEN:-0}" >> log' "$1" || echo "$1 failed" >> failures
done"#;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(2);
    let released = env::var(RELEASED).ok().map(Release::ask);
    if released.is_none() {
        eprintln!("ignored: {RELEASED} names no earlier program; `cargo xtask long` builds one");
    }
    let old = released.clone().unwrap_or_default();
    let test = |name: &str, is_there: bool, start: Start| {
        let (title, name) = (format!("{name}::old_and_new_take_turns"), name.to_owned());
        let old = old.clone();
        let run = move || {
            let (url, _servers) = start(&old).unwrap();
            let world = if url.is_empty() { World::new() } else { World::on(url) };
            take_turns(&world, &old.program);
            // The shares are tested here too, so that no server is started twice.
            shares::beside(&world, &old, &name);
            jobs::beside(&world, &old, &name);
            if name == "bucket" && !old.has_queue_in_buckets {
                queue::beside(&world, &old.program);
            }
            Ok(())
        };
        let is_ignored = released.is_none() || !is_there;
        Trial::test(title, run).with_ignored_flag(is_ignored)
    };
    let served = STORES.map(|(name, program, start)| {
        test(name, !need(program).is_ignored(), Box::new(move |_| start()))
    });
    let new = env!("CARGO_BIN_EXE_cerrojo");
    let others = [
        test("local", true, Box::new(|_| Ok((String::new(), Box::new(()))))),
        test("bucket", old.has_buckets, Box::new(|_| bucket())),
        test("new_server", old.has_server, Box::new(|_| Ok(serve(new)))),
        test("old_server", old.has_server, Box::new(|old| Ok(serve(&old.program)))),
    ];
    let program = old.program.clone();
    let at_fences = Trial::test("old_and_new_share_fences", move || {
        fences::share(&program);
        Ok(())
    });
    // The first release has no command for logs and objects.
    let at_fences = at_fences.with_ignored_flag(!old.has_buckets);
    libtest_mimic::run(&arguments, served.into_iter().chain(others).chain([at_fences]).collect())
        .exit_code()
}

/// Starts a store. An empty URL stands for the embedded one.
type Start = Box<dyn FnOnce(&Release) -> io::Result<Running> + Send>;

/// An earlier program, and what it can do.
#[derive(Clone, Default)]
struct Release {
    program: String,
    has_shares: bool,
    has_buckets: bool,
    /// Both `serve` and the store `http:`.
    has_server: bool,
    /// Jobs that run once. The program of today's packages is tested here too.
    has_jobs: bool,
    has_queue_in_buckets: bool,
}

impl Release {
    /// Asks the program itself, because two releases print the same version.
    fn ask(program: String) -> Self {
        let (url, _folder) = bucket().unwrap();
        let world = World::on(url);
        let run = |arguments: &[&str]| {
            world.prepare(Command::new(&program)).args(arguments).output().unwrap()
        };
        let release = Self {
            has_shares: String::from_utf8_lossy(&run(&["run", "--help"]).stdout)
                .contains("--shared"),
            has_buckets: run(&["store", "init"]).status.success(),
            has_server: run(&["serve", "--help"]).status.success(),
            has_jobs: run(&["jobs", "--help"]).status.success(),
            has_queue_in_buckets: String::from_utf8_lossy(&run(&["--json", "show", "x"]).stdout)
                .contains("waiting"),
            program,
        };
        // These features came in one release. A probe that fails for another reason must not leave tests out.
        assert_eq!(
            [release.has_buckets, release.has_server],
            [release.has_shares; 2],
            "{}",
            release.program
        );
        release
    }
}

/// A bucket in a folder. Its waiters poll, so they do that often.
fn bucket() -> io::Result<Running> {
    let folder = tempfile::tempdir()?;
    Ok((format!("file://{}?poll_ms=10", folder.path().display()), Box::new(folder)))
}

/// The `cerrojo serve` of this program, on an embedded store of its own.
fn serve(program: &str) -> Running {
    let (world, port) = (World::new(), Port::reserve().unwrap());
    let mut command = world.prepare(Command::new(program));
    command.args(["serve", "--listen", &port.address()]);
    let server = world::Running::start(command);
    world::eventually("the server is ready", || {
        Request::new("GET", "/readyz").send(port.number()).is_ok_and(|it| it.status() == 200)
    });
    (format!("http://{}", port.address()), Box::new((server, world, port)))
}

fn take_turns(world: &World, old: &str) {
    let new = env!("CARGO_BIN_EXE_cerrojo");
    // The old one made the store, and nobody has brought it up to date.
    assert!(world.prepare(Command::new(old)).args(["store", "init"]).status().unwrap().success());
    fs::write(world.path("count"), "0\n").unwrap();
    let start = |program: &str, name: &str| {
        let mut client = world.prepare(Command::new("sh"));
        client.args(["-c", CLIENT, program, name]).spawn().unwrap()
    };
    let clients = [start(old, "old"), start(new, "new"), start(old, "old"), start(new, "new")];
    until(world, HAND_OFFS / 2);
    world.run(&["store", "init"]).assert_code(0);
    until(world, HAND_OFFS);
    world.touch("stop");
    for mut client in clients {
        let _: ExitStatus = client.wait().unwrap();
    }

    let holds = holds(world);
    assert_eq!(world.read("failures"), "");
    assert_eq!(world.read("count").trim(), holds.len().to_string(), "updates were lost");
    let tokens: Vec<u64> = holds.iter().map(|(_, token)| *token).collect();
    assert!(tokens.iter().all(|token| *token == 0) || tokens.is_sorted_by(|one, next| one < next));
}

/// The program and the token of each hold, in order.
fn holds(world: &World) -> Vec<(String, u64)> {
    let log = world.read("log");
    // The last line may be half written.
    let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    let hold = |line: &str| {
        let (who, token) = line.split_once(' ')?;
        Some((who.to_owned(), token.parse().ok()?))
    };
    lines.filter_map(hold).collect()
}

/// Waits until there were so many hand-offs in each direction.
fn until(world: &World, hand_offs: usize) {
    let start = Instant::now();
    loop {
        let holds = holds(world);
        let from = |who: &str| {
            let pairs = holds.iter().zip(holds.iter().skip(1));
            pairs.filter(|(one, next)| one.0 == who && next.0 != who).count()
        };
        let (old, new) = (from("old"), from("new"));
        if old >= hand_offs && new >= hand_offs {
            return;
        }
        assert!(start.elapsed() < LIMIT, "{old} and {new} hand-offs: {}", world.read("failures"));
        std::thread::sleep(Duration::from_millis(100));
    }
}
