//! `run --any`: one of several names.

use crate::world::{World, eventually};

const DEVICES: [&str; 6] = ["--any", "gpu/2", "--any", "gpu/0", "--any", "gpu/1"];

/// The command has the file `tag`, with its names and its token, until that is removed.
fn job(world: &World, tag: &str) -> crate::world::Running {
    let script = format!(
        "echo $CERROJO_LOCK $CERROJO_LOCK_COUNT $CERROJO_LOCK_1 $CERROJO_TOKEN > {tag}.new; mv {tag}.new {tag}; \
         while [ -e {tag} ] && [ ! -e let-go ]; do sleep 0.02; done"
    );
    world.start_script(&DEVICES, &script)
}

// Proves: any-name
#[test]
fn each_job_learns_its_own_name_and_a_later_one_gets_the_first_that_is_released() {
    let world = World::new();
    let [first, second, _third] =
        [("a", "gpu/2"), ("b", "gpu/0"), ("c", "gpu/1")].map(|(tag, name)| {
            let running = job(&world, tag);
            world.await_file(tag);
            let token = world.objects(&["show", name])[0]["token"].as_str().unwrap().to_owned();
            assert_eq!(world.read(tag), format!("{name} 1 {name} {token}\n"));
            running
        });
    let refused = world.run_script(&[&DEVICES[..], &["-n"]].concat(), "true");
    assert!(
        refused.code() == 75 && refused.stderr.contains("none of the 3 names is free"),
        "{refused:?}"
    );
    let later = job(&world, "d");
    let waiting =
        || world.objects(&["ls"]).iter().map(|lock| lock["waiting"].as_u64().unwrap()).sum::<u64>();
    eventually("it queues on every name", || waiting() == 3);
    eventually("it says so", || later.said().contains("or 2 more"));
    world.leave("b", second);
    world.await_file("d");
    assert!(world.read("d").starts_with("gpu/0 1 "), "{}", world.read("d"));
    assert_eq!(waiting(), 0);
    world.leave("a", first);
    world.run(&["show", "gpu/2"]).assert_code(1);
}

#[test]
fn any_excludes_the_other_ways_to_name_a_lock() {
    let world = World::new();
    for names in [&["x", "--any", "y"][..], &["-a", "x", "--any", "y"]] {
        world.run_script(names, "true").assert_code(64);
    }
}

#[test]
fn a_name_with_another_number_of_permits_is_passed_over_until_it_is_free() {
    let world = World::new();
    let other = world.enter("in", &["x", "--permits", "1/2"]);
    let run =
        world.run_script(&["--permits", "1/3", "--any", "x", "--any", "y"], "echo $CERROJO_LOCK");
    assert_eq!(run.stdout, "y\n", "{run:?}");
    world.run_script(&["--permits", "1/3", "--any", "x"], "true").assert_code(69);
    let _writer = world.enter("writer", &["y"]);
    let run = world
        .start_script(&["--permits", "1/3", "--any", "x", "--any", "y"], "echo $CERROJO_LOCK")
        .waiting();
    world.leave("in", other);
    assert_eq!(run.finish().stdout, "x\n");
}

#[test]
fn a_choice_that_is_removed_from_one_queue_is_refused_because_of_the_other() {
    let world = World::new();
    let _holders = ["x", "y"].map(|name| world.enter(name, &[name]));
    let run = world.start_script(&["--any", "x", "--any", "y", "-w", "3s"], "true").waiting();
    if let Some(id) = world.objects(&["show", "x"])[0]["waiters"][0]["id"].as_str() {
        world.run(&["break", "x", "--waiter", id, "--yes"]);
    }
    let run = run.finish();
    assert!(run.code() == 75 && run.stderr.contains("is taken: held by"), "{run:?}");
}

#[test]
fn inside_a_run_the_choice_leaves_out_what_that_holds() {
    let (world, cerrojo) = (World::new(), env!("CARGO_BIN_EXE_cerrojo"));
    let other = world.enter("in", &["y"]);
    let run = world
        .start_script(&["x"], &format!("{cerrojo} run --any x --any y -c 'echo $CERROJO_LOCK'"))
        .waiting();
    world.leave("in", other);
    assert_eq!(run.finish().stdout, "y\n");
    world
        .run_script(&["-a", "x", "-a", "y"], &format!("{cerrojo} run --any x --any y -- true"))
        .assert_code(75);
}
