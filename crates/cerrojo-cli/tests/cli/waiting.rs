//! The messages about a lock that somebody else holds.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{
    background_holder::BackgroundHolder,
    world::{Running, World, answer, eventually},
};

#[test]
fn quiet_and_exit_code_0_hide_a_conflict() {
    let world = World::new();
    let _holder = world.hold("x");
    let own = std::process::id().to_string();
    let cases: &[(&[&str], i32)] = &[
        (&["--nonblock", "--conflict-exit-code", "0"], 0),
        (&["-n", "-q"], 75),
        (&["-w", "700ms", "--quiet"], 75),
        (&["-w", "700ms", "-q", "-E", "9"], 9),
    ];
    for (options, code) in cases {
        for command in
            [&["run", "x", "-c", "true"][..], &["acquire", "x"], &["acquire", "x", "--pid", &own]]
        {
            let run = world.run(&[command, options].concat());
            run.assert_code(*code);
            assert_eq!(run.stdout.clone() + &run.stderr, "", "{command:?} {options:?}");
        }
    }
    // By the code alone a program could not tell.
    let told = world.run(&["--json", "acquire", "x", "-n", "-E", "0"]);
    assert!(told.stderr.contains("contended"), "{told:?}");
    world.run(&["show", "x"]).assert_code(0);
}

#[test]
fn quiet_hides_no_error() {
    let world = World::new();
    for command in [&["run", "x", "-q", "-c", "true"][..], &["acquire", "x", "-q"]] {
        let run = world.run(&[&["--store", "pigeon:"], command].concat());
        run.assert_code(69);
        assert!(run.stderr.contains("unknown store"), "{run:?}");
    }
}

#[test]
fn a_wait_behind_an_acquire_of_the_same_shell_is_reported() {
    let world = World::new();
    world.run(&["acquire", "x", "--ttl", "1h"]).assert_code(0);
    let waiter = world.start(&["acquire", "x"]);
    let holder = format!("pid {}", std::process::id());
    eventually("it names the holder", || waiter.said().contains(&holder));
    assert!(waiter.said().contains("waiting for `x`, held by"), "{}", waiter.said());
}

/// A request for another number of permits waits outside the queue.
#[test]
fn a_wait_outside_the_queue_behind_the_same_shell_is_reported() {
    let world = World::new();
    world.run(&["acquire", "x", "--permits", "1/2", "--ttl", "1h"]).assert_code(0);
    let waiter = world.start(&["acquire", "x", "--permits", "1/3", "--wait", "1h"]);
    let holder = format!("pid {}", std::process::id());
    eventually("it names the holder", || waiter.said().contains(&holder));
    assert!(waiter.said().contains("waiting for `x`"), "{}", waiter.said());
}

#[test]
fn acquire_with_pid_reports_its_wait() {
    let world = World::new();
    let holder = world.hold("x");
    let own = std::process::id().to_string();
    // One reader for both streams, who reads to the end.
    let line = "answer=$(\"$0\" acquire x --pid \"$1\" 2> said); echo \"$answer\"";
    let mut command = Command::new("sh");
    command.args(["-c", line, env!("CARGO_BIN_EXE_cerrojo"), &own]);
    let waiter = Running::start(world.prepare(command));
    eventually("it says so", || world.read("said").contains("waiting for `x`, held by"));
    assert!(world.read("said").contains(&format!("pid {}", holder.id())));
    world.let_go();
    holder.finish().assert_code(0);
    let _background_holder = BackgroundHolder::of(&answer(&waiter.finish()));
    assert_eq!(world.read("said").lines().count(), 1);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs `script`")]
fn on_a_terminal_json_is_one_object_a_line() {
    let world = World::new();
    let _holder = world.hold("x");
    let cerrojo = env!("CARGO_BIN_EXE_cerrojo");
    let line = format!("{cerrojo} --json run x -w 1500ms -- true");
    let mut command = world.prepare(Command::new("script"));
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]).env("SHELL", "/bin/sh");
    command.stdin(Stdio::piped());
    let run = Running::start(command).finish();
    run.assert_code(75);
    let objects: Vec<Value> =
        run.stdout.lines().map(|line| serde_json::from_str(line.trim_end()).unwrap()).collect();
    assert_eq!(objects.len(), 2, "{run:?}");
    assert_eq!(objects[0]["waiting"]["name"], "x");
    assert_eq!(objects[1]["error"]["kind"], "contended");
}

#[test]
fn an_unknown_log_level_is_a_usage_error() {
    let world = World::new();
    let ls = |level: &str| {
        let mut command = world.command();
        command.arg("ls").env("CERROJO_LOG", level);
        Running::start(command).finish()
    };
    for level in ["", "warning", "off", "cerrojo=debug"] {
        ls(level).assert_code(0);
    }
    let run = ls("wran");
    run.assert_code(64);
    assert!(run.stderr.contains("CERROJO_LOG: `wran`") && run.stderr.contains("warn"), "{run:?}");
}

#[test]
fn a_log_gets_a_line_when_the_place_or_the_holder_changes() {
    let world = World::new();
    let first = world.enter("first", &["x", "--label", "one"]);
    let second = world.queue("second", &["x", "--label", "two"]).waiting();
    let third = world.queue("third", &["x"]).waiting();
    world.leave("first", first);
    eventually("it tells of the next holder", || third.said().contains("(two)"));
    let lines: Vec<_> = third.said().lines().map(str::to_owned).collect();
    assert!(
        lines.len() == 2
            && lines[0].contains("(one)")
            && lines[0].ends_with("place 2 of 2 in the queue"),
        "{lines:?}"
    );
    assert!(lines[1].ends_with("place 1 of 1 in the queue"), "{lines:?}");
    world.await_file("second");
    world.leave("second", second);
}

#[test]
fn with_wait_another_number_of_permits_is_waited_out() {
    let world = World::new();
    let other = world.enter("in", &["x", "--permits", "1/2"]);
    world.run_script(&["x", "--permits", "1/3"], "true").assert_code(69);
    world.run_script(&["x", "--permits", "1/3", "-w", "300ms"], "true").assert_code(69);
    let run = world.start_script(&["x", "--permits", "1/3", "-w", "50s"], "true").waiting();
    world.leave("in", other);
    run.finish().assert_code(0);
}
