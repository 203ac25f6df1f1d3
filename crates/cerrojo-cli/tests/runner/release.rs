//! The lock is released after the command, whatever happens to runner and guardian. The tests use Redis, which cannot
//! see that a process has died. With a long TTL, only a release frees a lock there.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use cerrojo_testbed::{Process, Proxy, RedisServer};
use rustix::process::Signal;

use crate::{
    Proof,
    processes::RunProcesses,
    world::{Running, World, answer, as_owner, eventually},
};

pub(crate) const TESTS: &[(&str, Proof)] = &[
    // Proves: runner
    ("a_lock_whose_runner_dies_before_it_releases_is_free", runner_dies_behind_the_command),
    // Proves: runner
    ("a_lock_whose_runner_and_command_are_killed_at_once_is_free", both_are_killed),
    // Proves: runner
    ("a_lock_that_the_store_did_not_take_back_is_free_when_it_is_there_again", store_is_away),
    // Proves: runner
    ("a_lock_whose_runner_is_killed_while_the_store_is_away_is_free_later", killed_while_away),
    ("a_lock_stays_held_for_as_long_as_asked_after_a_success", stands_after_success),
    ("a_lock_stays_held_for_longer_than_its_ttl_if_asked", stands_longer_than_its_ttl),
    (
        "a_lock_stays_held_for_as_long_as_asked_after_a_job_of_some_length",
        stands_after_a_longer_job,
    ),
    ("a_service_that_is_told_to_end_does_not_stay_for_its_hold", service_that_is_stopped),
    ("an_outage_at_the_end_of_the_job_does_not_lengthen_the_hold", outage_within_the_hold),
    ("the_background_holder_of_a_broken_lease_outlasts_an_outage", background_holder_in_an_outage),
    ("a_service_ends_a_hold_that_is_shorter_than_the_ttl", service_with_a_short_hold),
    ("a_holder_whose_store_is_away_says_once_what_frees_the_lock", holder_without_store),
];

const LONG: &[&str] = &["x", "--ttl", "10m", "--grace", "1s"];
const STAYS: &str = "touch ready; while [ ! -e end ]; do sleep 0.05; done";

fn on_redis() -> (RedisServer, World) {
    let server = RedisServer::builder().start().unwrap();
    let world = World::on(format!("redis://{}", server.address()));
    (server, world)
}

#[track_caller]
fn is_free_soon(world: &World) {
    world.run_script(&["x", "-w", "50s"], "true").assert_code(0);
}

fn runner_dies_behind_the_command() {
    let (_server, world) = on_redis();
    let runner = world.start_script(LONG, STAYS);
    world.await_file("ready");
    let processes = RunProcesses::of(&runner);
    processes.runner.signal(Signal::STOP);
    eventually("a runner that stands still", || processes.runner.is_stopped());
    processes.command.signal(Signal::KILL);
    eventually("a command that is gone", || processes.command.is_reaped());
    // A guardian that wrongly exits with its command would be gone after this pause.
    std::thread::sleep(Duration::from_millis(300));
    processes.runner.signal(Signal::KILL);
    is_free_soon(&world);
}

fn both_are_killed() {
    let (_server, world) = on_redis();
    for _ in 0..10 {
        let runner = world.start_script(LONG, STAYS);
        world.await_file("ready");
        let processes = RunProcesses::of(&runner);
        processes.command.signal(Signal::KILL);
        processes.runner.signal(Signal::KILL);
        is_free_soon(&world);
        std::fs::remove_file(world.path("ready")).unwrap();
    }
}

/// The runner's stderr is a pipe here, whose reader waits until nobody has it open.
fn store_is_away() {
    let (server, world) = on_redis();
    let mut command = world.command();
    command.args(["run"]).args(LONG).args(["--", "sh", "-c", &format!("{STAYS}; exit 3")]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let runner = command.spawn().unwrap();
    world.await_file("ready");
    server.freeze().unwrap();
    world.touch("end");
    let run = runner.wait_with_output().unwrap();
    let said = String::from_utf8(run.stderr).unwrap();
    assert_eq!(run.status.code(), Some(3), "{said}");
    assert!(said.contains("retried until the TTL ends"), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
    server.thaw().unwrap();
    is_free_soon(&world);
}

pub(crate) fn first_process() {
    let (server, world) = on_redis();
    let mut command = world.prepare(Command::new("unshare"));
    command.args(["--map-root-user", "--pid", "--fork", "--mount-proc"]);
    command.args([env!("CARGO_BIN_EXE_cerrojo"), "run"]).args(LONG);
    command.args(["--", "sh", "-c", &format!("{STAYS}; kill -TERM $$")]);
    let runner = Running::start(command);
    world.await_file("ready");
    server.freeze().unwrap();
    world.touch("end");
    eventually("it says that it asks again", || runner.said().contains("is retried"));
    server.thaw().unwrap();
    let run = runner.finish();
    run.assert_code(143);
    assert_eq!(run.stderr.lines().count(), 1, "{run:?}");
    is_free_soon(&world);
}

/// No guardian outlives the runner here, and the TTL is far longer than the hold. The other name, `y`, is broken during the job.
pub(crate) fn first_process_with_a_short_hold() {
    let (_server, world) = on_redis();
    let mut command = world.prepare(Command::new("unshare"));
    command.args(["--map-root-user", "--pid", "--fork", "--mount-proc"]);
    command.args([env!("CARGO_BIN_EXE_cerrojo"), "run"]).args(LONG);
    command.args(["-a", "y", "--hold-at-least", "1s", "--"]);
    command.args([env!("CARGO_BIN_EXE_cerrojo"), "break", "y", "--yes"]);
    let start = Instant::now();
    Running::start(command).finish().assert_code(0);
    assert_eq!(world.attempt(&["x"]), 0);
    assert!(start.elapsed() >= Duration::from_secs(1), "free too early");
}

/// The job takes TERM for a request to finish, and succeeds.
fn service_that_is_stopped() {
    let (_server, world) = on_redis();
    let mut command = world.prepare(Command::new("sh"));
    command.args(["-c", r#"SYSTEMD_EXEC_PID=$$ exec "$@""#, "sh"]);
    command.args([env!("CARGO_BIN_EXE_cerrojo"), "run"]).args(LONG);
    command.args(["--hold-at-least", "5m", "--", "sh", "-c"]);
    command.arg(format!("trap 'exit 0' TERM; {STAYS}"));
    let runner = Running::start(command);
    world.await_file("ready");
    runner.signal(Signal::TERM);
    runner.finish().assert_code(0);
    assert_eq!(world.attempt(&["x"]), 75);
}

/// More than a TTL of the hold is left when the job ends, and less when the store is back.
fn outage_within_the_hold() {
    let (server, direct) = on_redis();
    let path = Proxy::start(server.port()).unwrap();
    let world = World::on(format!("redis://{}", path.address()));
    let runner = world.start_script(&["x", "--ttl", "1m", "--hold-at-least", "61s"], STAYS);
    world.await_file("ready");
    let processes = RunProcesses::of(&runner);
    path.refuse().unwrap();
    path.reset().unwrap();
    world.touch("end");
    let ends_in_ms = || answer(&direct.run(&["show", "x", "--json"]))["ends_in_ms"].as_u64();
    eventually("an outage of 3 s", || ends_in_ms() < Some(57_000));
    path.heal().unwrap();
    // On a slow machine, less than a TTL was left before the outage. The guardian then releases.
    let guardian_stays = || !processes.runner.is_alive() && processes.guardian.is_alive();
    eventually("somebody stays to release the lock", || {
        runner.said().contains("to release `x`") || guardian_stays()
    });
}

/// The script relies on the long renewal, so only its own end frees the lock.
fn background_holder_in_an_outage() {
    let (server, direct) = on_redis();
    let path = Proxy::start(server.port()).unwrap();
    let world = World::on(format!("redis://{}", path.address()));
    let script = Process::spawn(&mut Command::new("cat")).unwrap();
    let pid = script.id().to_string();
    let kept = answer(&world.run(&["acquire", "x", "--pid", &pid, "--ttl", "1s"]));
    let owner = kept["owner"].as_str().unwrap();
    as_owner(&direct, owner, &["renew", "x", "--ttl", "1h"]).assert_code(0);
    direct.run(&["break", "x", "--yes"]).assert_code(0);
    path.refuse().unwrap();
    path.reset().unwrap();
    direct.run(&["acquire", "x", "-w", "2500ms"]).assert_code(75);
    path.heal().unwrap();
    drop(script);
    direct.run(&["acquire", "x", "-w", "30s"]).assert_code(0);
}

/// systemd kills the guardian when the runner exits, so the runner stays. A signal ends that wait, but not the hold.
fn service_with_a_short_hold() {
    let (_server, world) = on_redis();
    let service = |hold: &str| {
        let mut command = world.prepare(Command::new("sh"));
        command.args(["-c", r#"SYSTEMD_EXEC_PID=$$ exec "$@""#, "sh"]);
        command.args([env!("CARGO_BIN_EXE_cerrojo"), "run"]).args(LONG);
        command.args(["--hold-at-least", hold, "--", "true"]);
        Running::start(command)
    };
    service("1s").finish().assert_code(0);
    assert_eq!(world.attempt(&["x"]), 0);
    let runner = service("5m");
    eventually("it says why it stays", || runner.said().contains("--hold-at-least"));
    runner.signal(Signal::TERM);
    runner.finish().assert_code(0);
    assert_eq!(world.attempt(&["x"]), 75);
}

fn killed_while_away() {
    let (server, world) = on_redis();
    let runner = world.start_script(LONG, STAYS);
    world.await_file("ready");
    server.freeze().unwrap();
    runner.signal(Signal::KILL);
    eventually("it says that it goes on", || runner.said().contains("in the background"));
    server.thaw().unwrap();
    is_free_soon(&world);
}

fn stands_after_success() {
    let (_server, world) = on_redis();
    const AT_LEAST: Duration = Duration::from_secs(5);
    let start = Instant::now();
    let options = [LONG, &["--hold-at-least", "5s"]].concat();
    world.run_script(&options, "exit 1").assert_code(1);
    is_free_soon(&world);
    world.run_script(&options, "true").assert_code(0);
    is_free_soon(&world);
    assert!(start.elapsed() >= AT_LEAST, "free too early");
}

fn stands_longer_than_its_ttl() {
    let (_server, world) = on_redis();
    const AT_LEAST: Duration = Duration::from_secs(5);
    let start = Instant::now();
    world.run_script(&["x", "--ttl", "2s", "--hold-at-least", "5s"], "true").assert_code(0);
    is_free_soon(&world);
    assert!(start.elapsed() >= AT_LEAST, "free too early");
}

/// The command ends just before the first renewal. The remaining hold is less than the TTL, but more than the validity.
fn stands_after_a_longer_job() {
    let (_server, world) = on_redis();
    const AT_LEAST: Duration = Duration::from_millis(10_500);
    let start = Instant::now();
    let options = ["x", "--ttl", "9s", "--hold-at-least", "10500ms"];
    world.run_script(&options, "sleep 2").assert_code(0);
    is_free_soon(&world);
    assert!(start.elapsed() >= AT_LEAST, "free too early");
}

/// A run without a command has no guardian that could retry the release.
fn holder_without_store() {
    let (server, world) = on_redis();
    let holder = world.start(&["run", "x", "--ttl", "10m", "--quiet"]);
    eventually("it holds", || !holder.told().is_empty());
    server.freeze().unwrap();
    holder.signal(Signal::TERM);
    let run = holder.finish();
    server.thaw().unwrap();
    run.assert_code(69);
    assert!(run.stderr.contains("expire with their TTL"), "{run:?}");
    assert_eq!(run.stderr.lines().count(), 1, "{run:?}");
}
