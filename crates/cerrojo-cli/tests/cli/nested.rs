//! A run inside of a run never waits for it.

use crate::world::{Running, World, eventually};

/// `before` is a script that the outer command runs first.
fn nested(world: &World, outer: &str, before: &str, inner: &str) -> Running {
    let script = format!("{before}\n{} run {inner} -- true", env!("CARGO_BIN_EXE_cerrojo"));
    world.start_script(&outer.split(' ').collect::<Vec<_>>(), &script)
}

#[test]
fn a_request_that_would_wait_for_an_outer_run_fails_at_once() {
    let world = World::new();
    for (outer, inner, said) in [
        ("x", "x", "deadlock"),
        ("x -s", "x", "a reader cannot upgrade"),
        ("x", "x -s", "needs no second lock"),
        ("x --permits 3/4", "x --permits 2/4", "all permits in one request"),
        ("x --permits 1/4", "x -s", "different kinds"),
        ("a -a x", "-a b -a x", "`x` is held by the `cerrojo run`"),
    ] {
        let run = nested(&world, outer, "", inner).finish();
        run.assert_code(75);
        assert!(run.stderr.contains(said), "{inner} inside of {outer}: {run:?}");
    }
}

#[test]
fn an_outer_run_counts_also_if_it_is_not_the_first_holder() {
    let world = World::new();
    let _first = world.enter("in", &["x", "-s"]);
    nested(&world, "x -s", "", "x").finish().assert_code(75);
}

#[test]
fn a_request_that_fits_enters_unless_a_writer_waits() {
    for share in ["-s", "--permits=1/4"] {
        let (world, options) = (World::new(), format!("x {share}"));
        nested(&world, &options, "", &options).finish().assert_code(0);
        let outer = nested(&world, &options, &crate::world::stay("in"), &options);
        world.await_file("in");
        let writer = world.start_script(&["x"], "true");
        eventually("the writer waits", || world.attempt(&["x", share]) == 75);
        world.let_go();
        let outer = outer.finish();
        outer.assert_code(75);
        assert!(outer.stderr.contains("waiting behind them would be a deadlock"), "{outer:?}");
        writer.finish().assert_code(0);
    }
}

#[test]
fn permits_inside_of_permits_do_not_wait_for_another_holder() {
    let (world, options) = (World::new(), "x --permits=1/2");
    let _other = world.enter("in", &["x", "--permits=1/2"]);
    let outer = nested(&world, options, "", options).finish();
    outer.assert_code(75);
    assert!(outer.stderr.contains("all permits in one request"), "{}", outer.stderr);
}

#[test]
fn a_reader_inside_of_a_reader_still_waits_for_its_other_names() {
    let world = World::new();
    let other = world.enter("in", &["y"]);
    let run = nested(&world, "x -s", "", "x -a y -s").waiting();
    world.leave("in", other);
    run.finish().assert_code(0);
}

#[test]
fn it_waits_for_its_other_names_in_their_queues() {
    let world = World::new();
    let other = world.enter("in", &["y"]);
    let run = nested(&world, "x -s", "", "x -a y -s");
    eventually("it is in the queue", || world.objects(&["show", "y"])[0]["waiting"] == 1);
    world.leave("in", other);
    run.finish().assert_code(0);
}

#[test]
fn a_fence_knows_the_reader_of_any_enclosing_run() {
    let (world, cerrojo) = (World::new(), env!("CARGO_BIN_EXE_cerrojo"));
    let script = format!(
        "export OUTER=$CERROJO_TOKEN; {cerrojo} run report -c 'echo x | {cerrojo} fence write catalog.txt --token $OUTER'"
    );
    let run = world.run_script(&["catalog", "-s"], &script);
    assert!(run.code() == 64 && run.stderr.contains("reader"), "{run:?}");
}
