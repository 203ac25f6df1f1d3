//! `lead`, and `show --follow`.

use rustix::process::Signal;
use serde_json::Value;

use crate::world::{Running, World, eventually, objects};

/// Notes its term, and stays. `sentinel` is locked until all its processes are gone.
const TERM: &str = "exec 9> sentinel; flock -n 9 || touch overlap; \
                    echo $0 >> terms; while [ -e terms ] && [ ! -e let-go ]; do sleep 0.02; done";

fn candidate(world: &World, label: &str, options: &[&str]) -> Running {
    world.start(
        &[&["lead", "x", "--label", label], options, &["--", "sh", "-c", TERM, label]].concat(),
    )
}

#[track_caller]
fn await_terms(world: &World, terms: &str) {
    eventually(terms, || world.read("terms").split_whitespace().eq(terms.split(' ')));
    assert!(!world.path("overlap").exists());
}

#[test]
fn a_leader_resigns_with_the_code_of_its_command() {
    let world = World::new();
    let script = format!("{} show x --json; exit 7", env!("CARGO_BIN_EXE_cerrojo"));
    let led = world.run(&["lead", "x", "-c", &script]);
    led.assert_code(7);
    let leader = &objects(&led.stdout)[0];
    assert!(leader["label"].is_string() && leader["label"] == leader["host"], "{leader}");
    world.run(&["show", "x"]).assert_code(1);
    world.run(&["lead", "x", "--again-after", "1s", "--", "./absent"]).assert_code(127);
}

#[test]
fn after_a_loss_a_leader_stands_again_behind_the_others() {
    let world = World::new();
    let one = candidate(&world, "one", &["--ttl", "4s"]);
    await_terms(&world, "one");
    let two = candidate(&world, "two", &[]).waiting();
    world.run(&["break", "x", "--yes"]).assert_code(0);
    await_terms(&world, "one two");
    two.signal(Signal::TERM);
    two.finish().assert_code(143);
    await_terms(&world, "one two one");
    let said = one.said();
    assert!(said.contains("was ended (token ") && said.contains("); standing again"), "{said}");
    world.let_go();
    one.finish().assert_code(0);
}

#[test]
fn a_killed_leaders_command_is_gone_before_the_next_term() {
    let world = World::new();
    let one = candidate(&world, "one", &["--ttl", "10m"]);
    await_terms(&world, "one");
    let _two = candidate(&world, "two", &[]).waiting();
    one.signal(Signal::KILL);
    await_terms(&world, "one two");
}

#[test]
fn with_again_after_only_a_signal_ends_the_candidate() {
    let world = World::new();
    let script = "echo $CERROJO_TOKEN >> terms; exit 3";
    let failing = world.start(&["lead", "x", "--json", "--again-after", "100ms", "-c", script]);
    eventually("three terms", || objects(&failing.said()).len() >= 3);
    failing.signal(Signal::TERM);
    let failing = failing.finish();
    assert!([3, 143].contains(&failing.code()), "{failing:?}");
    assert_eq!(objects(&failing.stderr)[0]["resigned"]["code"], 3);
    let tokens: Vec<u64> = world.read("terms").lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    world.run(&["show", "x"]).assert_code(1);
}

#[test]
fn a_command_that_handles_a_signal_keeps_its_term_and_term_is_final() {
    let world = World::new();
    let script = "trap 'touch reloaded' HUP; trap 'exit 0' TERM; touch ready; \
                  while [ -e ready ]; do sleep 0.02; done";
    let mut command = world.command_with_signals("--default-signal=TERM,HUP");
    command.args(["lead", "x", "--again-after", "100ms", "-c", script]);
    let leader = Running::start(command);
    world.await_file("ready");
    let waiter = world.start(&["lead", "x", "--", "true"]).waiting();
    leader.signal(Signal::HUP);
    world.await_file("reloaded");
    waiter.signal(Signal::TERM);
    waiter.finish().assert_code(143);
    leader.signal(Signal::TERM);
    leader.finish().assert_code(0);
    world.run(&["show", "x"]).assert_code(1);
}

#[test]
fn a_follower_prints_each_leader_from_before_the_store_exists() {
    let world = World::new();
    let follower = world.start(&["show", "--follow", "x", "--json"]);
    let await_leader = |label: Value| {
        let last = || objects(&follower.told()).pop();
        eventually("a change", || last().is_some_and(|line| line["leader"]["label"] == label));
    };
    await_leader(Value::Null);
    let one = candidate(&world, "one", &[]);
    await_leader("one".into());
    let two = candidate(&world, "two", &[]);
    drop(one);
    await_leader("two".into());
    drop(two);
    await_leader(Value::Null);
    follower.signal(Signal::TERM);
    let follower = follower.finish();
    follower.assert_code(143);
    let lines = objects(&follower.stdout);
    assert!(lines.windows(2).all(|pair| pair[0] != pair[1]), "{follower:?}");
}

#[test]
fn a_follower_ends_when_its_reader_is_gone() {
    let world = World::new();
    world.run(&["store", "init"]).assert_code(0);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = world.command();
    command.args(["show", "-f", "x"]).stdout(writer);
    let follower = Running::start_as_it_is(command);
    // Another test's child may have the pipe open for a moment, so there are more lines to write.
    let _changes =
        world.start(&["lead", "x", "-q", "--again-after", "200ms", "--", "sleep", "0.2"]);
    follower.finish().assert_code(0);
}
