//! Commands that resist their termination, and a store that goes away.

use std::{
    fs::File,
    time::{Duration, Instant},
};

use rustix::{fs::FlockOperation, process::Signal};

use crate::{
    Proof,
    processes::RunProcesses,
    world::{Running, World, eventually},
};

pub(crate) const TESTS: &[(&str, Proof)] = &[
    // Proves: runner
    ("a_store_that_goes_away_ends_the_command_while_its_lease_is_valid", store_goes_away),
    // Proves: runner
    ("a_killed_runners_stubborn_command_is_gone_before_the_next_enters", stubborn),
    ("a_command_that_closes_everything_is_waited_for", closes_everything),
    // Proves: runner
    ("a_command_that_closes_everything_is_ended_with_its_lease", closes_everything_and_is_ended),
    // Proves: runner
    ("what_a_command_leaves_behind_is_ended_before_the_next_enters", forks_and_exits),
    // Proves: runner
    ("a_background_process_is_ended_when_its_runner_is_killed", background_of_a_killed_runner),
    ("an_orphan_in_the_group_of_a_wrapper_is_ended", orphan_of_a_wrapper),
    ("a_process_that_keeps_replacing_itself_gets_its_grace_period", replaces_itself),
    ("a_process_that_keeps_replacing_itself_is_asked_to_end", replaces_itself_until_term),
    ("a_process_that_keeps_replacing_itself_ends_with_its_guardian", replaces_itself_unguarded),
    ("a_command_that_joins_its_childs_group_is_ended", joins_another_group),
    #[cfg(cerrojo_posix)]
    ("the_group_of_a_wrapper_is_killed_as_a_whole", group_of_a_wrapper),
    ("a_killed_runner_frees_long_before_its_ttl", killed_runner_frees),
    ("what_outlives_runner_and_guardian_in_the_group_keeps_the_lock", group_keeps_the_lock),
];

/// The file stays locked until all processes that have it open are gone.
const ALONE: &str = "exec 9> group; flock -n 9 || exit 9; echo $CERROJO_TOKEN > token;";
const FOREVER: &str = "while [ -e stay ]; do sleep 0.05; done";
/// Keeps replacing itself with a child, if it is saved as `hop`. A shell limits the depth of calls.
const HOP: &str = "hop() { if [ $((hops += 1)) = 500 ]; then exec sh hop; elif [ -e stay ]; then hop & fi; }; hop";
const NEXT: &str = "flock -n group true || exit 8; echo $CERROJO_TOKEN";

fn world() -> World {
    let world = World::new();
    world.touch("stay");
    world
}

fn held(world: &World, options: &[&str], script: &str) -> (Running, RunProcesses) {
    let runner = world.start_script(options, script);
    world.await_file("ready");
    let processes = RunProcesses::of(&runner);
    (runner, processes)
}

#[track_caller]
fn enters_alone(world: &World, next: Running) {
    let next = next.finish();
    next.assert_code(0);
    let token = |text: &str| text.trim().parse::<u64>().unwrap();
    assert!(token(&next.stdout) > token(&world.read("token")));
}

/// A process with the embedded store's write lock blocks all other processes.
fn store_goes_away() {
    const TTL: Duration = Duration::from_secs(16);
    let world = world();
    let script = format!("{ALONE} trap 'touch told' TERM; touch ready; {FOREVER}");
    let (runner, processes) = held(&world, &["x", "--ttl", "16s"], &script);
    let file_lock = File::options().append(true).open(world.path("store/turn")).unwrap();
    rustix::fs::flock(&file_lock, FlockOperation::LockExclusive).unwrap();
    // No renewal is later than this.
    let away = Instant::now();
    eventually("the end of the command", || !processes.command.is_alive());
    assert!(away.elapsed() < TTL, "it outlived its lease");
    assert!(world.path("told").exists(), "it got no TERM");
    rustix::fs::flock(&file_lock, FlockOperation::Unlock).unwrap();
    runner.finish().assert_code(79);
    enters_alone(&world, world.start_script(&["x"], NEXT));
}

fn stubborn() {
    let world = world();
    let script = format!("{ALONE} trap '' TERM; touch ready; {FOREVER}");
    let (runner, processes) = held(&world, &["x", "--ttl", "10m", "--grace", "1s"], &script);
    let next = world.start_script(&["x"], NEXT);
    processes.runner.signal(Signal::KILL);
    enters_alone(&world, next);
    assert!(!processes.command.is_alive());
    assert_eq!(runner.finish().status.code(), None);
}

fn closes_everything() {
    let world = world();
    let script = format!("touch ready; exec 0<&- 1>&- 2>&-; {FOREVER}; exit 6");
    let (runner, _cast) = held(&world, &["x"], &script);
    world.run_script(&["x", "-n"], "true").assert_code(75);
    std::fs::remove_file(world.path("stay")).unwrap();
    runner.finish().assert_code(6);
    world.run_script(&["x", "-n"], "true").assert_code(0);
}

fn closes_everything_and_is_ended() {
    let world = world();
    let script = format!("{ALONE} exec 0<&- 1>&- 2>&-; trap '' TERM; touch ready; {FOREVER}");
    let (runner, _cast) = held(&world, &["x", "--ttl", "4s"], &script);
    let next = world.start_script(&["x"], NEXT);
    world.run(&["break", "x", "--yes"]).assert_code(0);
    runner.finish().assert_code(79);
    enters_alone(&world, next);
}

fn forks_and_exits() {
    let world = world();
    let left = format!("exec 9> left; flock 9; trap '' TERM; touch ready; {FOREVER}");
    let script = format!("({left}) & while [ ! -e ready ]; do sleep 0.02; done; exit 5");
    world.run_script(&["x", "--ttl", "10m", "--grace", "1s"], &script).assert_code(5);
    world.run_script(&["x", "-n"], "flock -n left true").assert_code(0);
}

/// `timeout` makes a group of its own. The code of macOS sees that within a second, but never the orphan's parent. The orphan
/// ignores TERM, and keeps replacing itself with a child.
fn orphan_of_a_wrapper() {
    let world = world();
    let script = "sleep 3; exec 9> left; flock 9; trap '' TERM
        hop() { sleep 0.01; [ -e stay ] && { hop & } }; hop";
    let wrapped = ["sh", "-c", "timeout 50 sh -c \"$0\"; true", script];
    world.run(&[&["run", "x", "--grace", "1s", "--"], wrapped.as_slice()].concat()).assert_code(0);
    world.run_script(&["x", "-n"], "flock -n left true").assert_code(0);
}

/// Each of its 500 processes is gone before a look at all processes is over.
fn replaces_itself() {
    let world = world();
    let script = "trap '' TERM; left=500
        hop() { if [ $((left -= 1)) = 0 ]; then touch done; else hop & fi; }; hop";
    world.run_script(&["x", "--ttl", "10m", "--grace", "1m"], script).assert_code(0);
    assert!(world.path("done").exists());
}

/// The grace period is longer than the test waits.
fn replaces_itself_until_term() {
    let world = world();
    std::fs::write(world.path("hop"), HOP).unwrap();
    world.run_script(&["x", "--ttl", "1h", "--grace", "10m"], "sh hop").assert_code(0);
}

fn replaces_itself_unguarded() {
    let world = world();
    std::fs::write(world.path("hop"), HOP).unwrap();
    let wait = "touch ready; while [ -e ready ]; do sleep 0.02; done";
    let script = format!("{ALONE} {wait}; sh hop; touch hopping; {FOREVER}");
    let (runner, processes) = held(&world, &["x", "--ttl", "10m"], &script);
    std::fs::remove_file(world.path("ready")).unwrap();
    world.await_file("hopping");
    processes.guardian.signal(Signal::KILL);
    runner.finish().assert_code(71);
    world.run_script(&["x", "-n"], NEXT).assert_code(0);
}

fn joins_another_group() {
    let world = world();
    let perl = "if ($child = fork) { setpgrp $child, $child; setpgrp 0, $child; open F, q(>ready) }
        sleep 1 while -e q(stay)";
    let (_runner, processes) =
        held(&world, &["x", "--ttl", "10m"], &format!("{ALONE} exec perl -e '{perl}'"));
    processes.runner.signal(Signal::KILL);
    enters_alone(&world, world.start_script(&["x"], NEXT));
}

/// The second process keeps replacing itself, so only a signal to its group reaches it. It tells if it outlives the first.
#[cfg(cerrojo_posix)]
fn group_of_a_wrapper() {
    let world = world();
    let hop = "[ -e /proc/$1/fd/1 ] && left=$2 || left=$(($2 - 1))
        if [ $left = 0 ]; then touch outlived; elif [ -e stay ]; then sh hop $1 $left & fi";
    std::fs::write(world.path("hop"), hop).unwrap();
    let script = format!("sleep 3; trap '' TERM; ({FOREVER}) & sh hop $! 2");
    let wrapped = ["sh", "-c", "timeout 50 sh -c \"$0\"; true", &script];
    world.run(&[&["run", "x", "--grace", "1s", "--"], wrapped.as_slice()].concat()).assert_code(0);
    assert!(!world.path("outlived").exists());
}

fn background_of_a_killed_runner() {
    let world = world();
    let script = format!(
        "{ALONE} (trap '' TERM; {FOREVER}) & (trap '' TERM; {FOREVER}) & touch ready; wait"
    );
    let (_runner, processes) = held(&world, &["x", "--ttl", "10m", "--grace", "1s"], &script);
    let next = world.start_script(&["x"], NEXT);
    processes.runner.signal(Signal::KILL);
    enters_alone(&world, next);
}

fn killed_runner_frees() {
    let world = world();
    let (_runner, processes) =
        held(&world, &["x", "--ttl", "10m"], &format!("{ALONE} touch ready; {FOREVER}"));
    processes.runner.signal(Signal::KILL);
    enters_alone(&world, world.start_script(&["x", "-w", "60s"], NEXT));
    assert!(!processes.command.is_alive());
}

/// The kernel ends the command's first process only. The store asks for the whole group.
fn group_keeps_the_lock() {
    let world = world();
    let script = format!("{ALONE} ({FOREVER}) & touch ready; wait");
    let (_runner, processes) = held(&world, &["x", "--ttl", "10m"], &script);
    // The runner is stopped first, so that it does not notice the death of its guardian.
    processes.runner.signal(Signal::STOP);
    eventually("a runner that stands still", || processes.runner.is_stopped());
    processes.guardian.signal(Signal::KILL);
    processes.runner.signal(Signal::KILL);
    if cfg!(cerrojo_posix) {
        // POSIX has no signal at a parent's death.
        processes.command.signal(Signal::KILL);
    }
    eventually("the end of the command", || !processes.command.is_alive());
    let next = world.start_script(&["x"], NEXT);
    for _ in 0..3 {
        world.run_script(&["x", "-n"], "true").assert_code(75);
    }
    std::fs::remove_file(world.path("stay")).unwrap();
    enters_alone(&world, next);
}
