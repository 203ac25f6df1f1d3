//! Today's waiters stand in a bucket's record. An earlier program knows no queue: it reads such a record, and writes it without them.

use serde_json::Value;

use crate::{
    shares::start,
    world::{Running, World, answer, eventually, stay},
};

/// Notes its token. `flock` fails if another job runs.
const JOB: &str = "flock -n alone sh -c 'echo $CERROJO_TOKEN >> tokens; sleep 0.1'";

pub(crate) fn beside(world: &World, old: &str) {
    waiters_outlast_the_writes_of_an_old_holder(world, old);
    an_old_reader_passes_a_waiting_writer_and_keeps_it_out(world, old);
}

fn await_waiters(world: &World, name: &str, count: usize) {
    eventually("the queue", || world.objects(&["show", name])[0]["waiting"] == count);
}

fn as_holder(world: &World, program: &str, holder: &Value, [command, name]: [&str; 2]) {
    let owner = holder["owner"].as_str().unwrap();
    start(world, program, &[command, name, "--owner", owner]).finish().assert_code(0);
}

fn waiters_outlast_the_writes_of_an_old_holder(world: &World, old: &str) {
    let run_old = |arguments: &[&str]| start(world, old, arguments).finish();
    let holder = answer(&run_old(&["acquire", "queued", "--ttl", "10m"]));
    let new = env!("CARGO_BIN_EXE_cerrojo");
    let waiters = [new, old, new, old].map(|it| start(world, it, &["run", "queued", "-c", JOB]));
    let waiters = waiters.map(Running::waiting);
    await_waiters(world, "queued", 2);
    assert_eq!(answer(&run_old(&["--json", "show", "queued"]))["token"], holder["token"]);
    run_old(&["run", "queued", "-n", "--", "true"]).assert_code(75);
    run_old(&["prune"]).assert_code(0);
    as_holder(world, old, &holder, ["renew", "queued"]);
    await_waiters(world, "queued", 2);
    assert_eq!(world.read("tokens"), "");
    as_holder(world, old, &holder, ["release", "queued"]);
    waiters.into_iter().for_each(|waiter| waiter.finish().assert_code(0));
    let tokens = format!("{}\n{}", holder["token"].as_str().unwrap(), world.read("tokens"));
    let tokens = Vec::from_iter(tokens.lines().map(|token| token.parse::<u64>().unwrap()));
    assert!(tokens.len() == 5 && tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

/// Only the order suffers.
fn an_old_reader_passes_a_waiting_writer_and_keeps_it_out(world: &World, old: &str) {
    let first = world.enter("first", &["passed", "--shared"]);
    let writer = world.start_script(&["passed"], "test ! -e second");
    await_waiters(world, "passed", 1);
    assert_eq!(world.attempt(&["passed", "--shared"]), 75);
    let second = start(world, old, &["run", "passed", "--shared", "-n", "-c", &stay("second")]);
    world.await_file("second");
    world.leave("first", first);
    await_waiters(world, "passed", 1);
    world.leave("second", second);
    writer.finish().assert_code(0);
}
