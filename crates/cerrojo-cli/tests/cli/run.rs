//! `run`: its options and messages, the command's environment, and mutual exclusion.

use std::{fs::File, process::Stdio};

use rustix::process::Signal;

use crate::world::{Running, World, eventually};

/// However the tests were started, signals begin as they do in a terminal.
fn fresh(world: &World, arguments: &[&str]) -> Running {
    let mut command = world.command_with_signals("--default-signal=INT,TERM,HUP,QUIT");
    command.args(arguments);
    Running::start(command)
}

#[test]
fn a_string_is_run_by_the_shell() {
    let world = World::new();
    let run = world.run(&["run", "x", "-c", "echo $CERROJO_LOCK; exit 6"]);
    run.assert_code(6);
    assert_eq!(run.stdout, "x\n");
}

#[test]
fn without_a_command_the_lock_is_held_until_a_signal_comes() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT] {
        let world = World::new();
        let holder = fresh(&world, &["run", "x"]);
        eventually("it holds", || world.run(&["show", "x"]).code() == 0);
        world.run_script(&["x", "-n"], "true").assert_code(75);
        // The lock is held a moment before the line is printed.
        eventually("it says so", || !holder.told().is_empty());
        holder.signal(signal);
        let run = holder.finish();
        run.assert_code(0);
        assert!(run.stdout.starts_with("x is held by us, token "), "{run:?}");
        assert!(run.stderr.contains("no command is given"), "{run:?}");
        world.run_script(&["x", "-n"], "true").assert_code(0);
    }
}

#[test]
fn without_a_command_a_loss_is_79() {
    let world = World::new();
    let holder = fresh(&world, &["run", "x", "--ttl", "1s"]);
    eventually("it says that it holds", || !holder.told().is_empty());
    world.run(&["break", "x", "--yes"]).assert_code(0);
    holder.finish().assert_code(79);
}

/// The whole group gets the signals. So the shell writes the files itself: a `touch` would die of the next signal.
#[test]
fn signals_that_end_nothing_reach_the_command_too() {
    let world = World::new();
    let script = "trap ': > usr1' USR1; trap ': > usr2' USR2; trap ': > winch' WINCH; touch ready; \
                  while [ ! -e usr1 ] || [ ! -e usr2 ] || [ ! -e winch ]; do sleep 0.02; done; exit 4";
    let run = fresh(&world, &["run", "x", "-c", script]);
    world.await_file("ready");
    for signal in [Signal::USR1, Signal::USR2, Signal::WINCH] {
        run.signal(signal);
    }
    run.finish().assert_code(4);
}

#[test]
fn a_waiter_says_once_who_holds_the_lock() {
    let world = World::new();
    let holder = world.hold("x");
    let waiter = world.start_script(&["x"], "true");
    let json = world.start(&["--json", "run", "x", "--", "true"]);
    for waiting in [&waiter, &json] {
        eventually("it says that it waits", || !waiting.said().is_empty());
    }
    world.let_go();
    holder.finish().assert_code(0);
    let pid = holder_pid(&waiter.finish().stderr, "pid ");
    assert_eq!(pid, holder_pid(&json.finish().stderr, "\"pid\":"));
    assert!(pid > 1);
}

#[track_caller]
fn holder_pid(said: &str, before: &str) -> u32 {
    assert_eq!(said.lines().count(), 1, "{said}");
    let digits = said.split(before).nth(1).unwrap().split(|c: char| !c.is_ascii_digit()).next();
    digits.unwrap().parse().unwrap()
}

/// In a container the first process may reap nothing, so its inherited children stay zombies.
#[test]
fn the_guardian_is_gone_before_the_runner() {
    let world = World::new();
    for script in ["echo $PPID", "echo $PPID; kill -9 $$"] {
        let run = world.run_script(&["x"], script);
        let guardian = format!("/proc/{}", run.stdout.trim());
        assert!(!std::path::Path::new(&guardian).exists(), "{run:?}");
    }
}

#[test]
fn hidden_arguments_fail_when_a_user_types_them() {
    let world = World::new();
    for hidden in [&["--guardian-of", "x", "true"][..], &["--gate-of", "1", "x", "true"]] {
        assert_ne!(world.run(hidden).code(), 0);
    }
}

#[test]
fn a_minimum_hold_out_of_range_is_not_called_a_ttl() {
    for length in ["25h", "0"] {
        let run = World::new().run_script(&["x", "--hold-at-least", length], "true");
        run.assert_code(64);
        assert!(run.stderr.contains("--hold-at-least must be from 10 ms to 24 h"), "{run:?}");
        assert!(!run.stderr.contains("TTL"), "{run:?}");
    }
}

#[test]
fn the_command_knows_its_lock_and_not_the_store() {
    let world = World::new();
    let script = "echo \"$CERROJO_LOCK|$CERROJO_TOKEN|$CERROJO_STORE_ID|${CERROJO_STORE-unset}\"";
    let run = world.run_script(&["a b/ü"], script);
    let words: Vec<_> = run.stdout.trim().split('|').collect();
    let [lock, token, id, store] = words[..] else { panic!("{run:?}") };
    assert_eq!((lock, store), ("a b/ü", "unset"));
    assert!(token.parse::<u64>().is_ok_and(|token| token > 0), "{token}");
    assert!(id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");
}

#[test]
fn tokens_rise_from_run_to_run_and_the_store_id_stays() {
    let world = World::new();
    let read = || {
        let run = world.run_script(&["x"], "echo $CERROJO_TOKEN $CERROJO_STORE_ID");
        let (token, id) = run.stdout.trim().split_once(' ').unwrap();
        (token.parse::<u64>().unwrap(), id.to_owned())
    };
    let (first, second) = (read(), read());
    assert!(second.0 > first.0);
    assert_eq!(second.1, first.1);
}

#[test]
fn stdin_stdout_and_stderr_are_the_commands() {
    let world = World::new();
    std::fs::write(world.path("input"), "one\ntwo\n").unwrap();
    let mut command = world.command();
    command.args(["run", "x", "--", "sh", "-c", "cat; echo three >&2"]);
    command.stdin(Stdio::from(File::open(world.path("input")).unwrap()));
    let run = Running::start(command).finish();
    assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("one\ntwo\n", "three\n"));
    run.assert_code(0);
}

#[test]
fn words_reach_the_command_as_they_are() {
    let world = World::new();
    let words = ["run", "x", "--", "printf", "[%s]", "a b", "$HOME", "--json", "-n", "--", "*"];
    assert_eq!(world.run(&words).stdout, "[a b][$HOME][--json][-n][--][*]");
}

/// A read, a pause and a write: any overlap loses an update.
#[test]
fn twenty_at_once_lose_no_update_and_tokens_rise() {
    let world = World::new();
    let script = "n=$(cat count 2>/dev/null || echo 0); sleep 0.01; echo $((n + 1)) > count; \
                  echo $CERROJO_TOKEN >> tokens";
    let runs: Vec<_> = (0..20).map(|_| world.start_script(&["counter"], script)).collect();
    for run in runs {
        run.finish().assert_code(0);
    }
    assert_eq!(world.read("count").trim(), "20");
    let tokens: Vec<u64> = world.read("tokens").lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(tokens.len(), 20);
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[test]
fn the_lock_is_kept_over_many_ttls() {
    let world = World::new();
    let holder = world.start_script(&["x", "--ttl", "3s"], "touch held; sleep 7; touch left");
    world.await_file("held");
    let next = world.run_script(&["x"], "test -e left");
    next.assert_code(0);
    holder.finish().assert_code(0);
}
