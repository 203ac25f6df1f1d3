//! A lock that is lost, a runner that is killed, a server that is away.

use std::os::unix::process::ExitStatusExt;

use rustix::process::Signal;

use super::{Store, Tests};
use crate::world::{Running, eventually, full};

pub(crate) const TESTS: Tests = &[
    ("a_killed_runners_lock_is_released_by_its_guardian", a_killed_runner),
    ("a_killed_runners_lock_is_released_while_nobody_reads_about_it", a_killed_runner_unread),
    ("a_lock_broken_now_ends_the_command", a_lock_broken_now),
    ("a_command_is_ended_while_the_server_is_away", a_server_that_is_away),
    ("a_server_that_is_not_there_is_69", a_server_that_is_not_there),
];

/// A command that stays until it is told to end.
pub(crate) const STAYS: &str = "touch ready; while [ ! -e end ]; do sleep 0.2; done";

/// The TTL is so long that only a release lets the next run enter.
fn a_killed_runner(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let runner = world.start_script(&["x", "--ttl", "10m", "--grace", "1s"], STAYS);
    world.await_file("ready");
    let next = world.start_script(&["x"], "true");
    runner.signal(Signal::KILL);
    assert_eq!(runner.finish().status.signal(), Some(9));
    next.finish().assert_code(0);
}

fn a_killed_runner_unread(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let (_reader, stderr) = full();
    let mut command = world.command();
    command.args(["run", "x", "--ttl", "10m", "--grace", "1s", "-c", STAYS]).stderr(stderr);
    let runner = Running::start_as_it_is(command);
    world.await_file("ready");
    runner.signal(Signal::KILL);
    assert_eq!(runner.finish().status.signal(), Some(9));
    eventually("released", || world.run(&["show", "x"]).code() == 1);
}

fn a_lock_broken_now(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let holder = world.start_script(&["x", "--ttl", "4s"], STAYS);
    world.await_file("ready");
    world.run(&["break", "x", "--yes", "--now"]).assert_code(0);
    world.run_script(&["x", "-n"], "true").assert_code(0);
    holder.finish().assert_code(79);
}

fn a_server_that_is_away(store: &dyn Store) {
    let site = store.alone();
    let script = format!("printf %s $CERROJO_TOKEN > token; {STAYS}");
    let holder = site.world().start_script(&["x", "--ttl", "4s"], &script);
    site.world().await_file("ready");
    site.server().freeze().unwrap();
    let run = holder.finish();
    run.assert_code(79);
    // The other lines are the library's log.
    let lines: Vec<_> = run.stderr.lines().filter(|line| line.starts_with("cerrojo: ")).collect();
    let [first, last] = lines[..] else { panic!("{run:?}") };
    assert!(first.contains("renewals of `x` fail"), "{run:?}");
    assert!(last.contains("`x` could not be kept, so the command was ended"), "{run:?}");
    let token = format!("(token {})", site.world().read("token"));
    assert!(lines.iter().all(|line| line.contains(&token) == store.facts().is_fenced), "{run:?}");
    site.server().thaw().unwrap();
    // The lock is released now, or expires.
    eventually("free", || site.world().run(&["show", "x"]).status.code() == Some(1));
}

fn a_server_that_is_not_there(store: &dyn Store) {
    let site = store.alone();
    site.server().kill().unwrap();
    for arguments in [
        &["ls"][..],
        &["run", "x", "-n", "--", "true"],
        &["acquire", "x", "-n"],
        &["store", "init"],
    ] {
        let run = site.world().run(arguments);
        run.assert_code(69);
        assert!(run.stderr.contains(&format!("127.0.0.1:{}", site.server().port())), "{run:?}");
        assert_eq!(run.stderr.matches(store.facts().not_there).count(), 1, "said once: {run:?}");
        assert_eq!(run.stderr.lines().count(), 1, "{run:?}");
        assert!(!run.stderr.contains(site.password()), "{run:?}");
    }
}
