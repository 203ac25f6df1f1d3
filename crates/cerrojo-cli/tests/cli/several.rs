//! One run with several names: all of them with `-a`, or one of them with `--any`.

use rustix::process::Signal;

use crate::world::{World, eventually, objects, stay};

#[test]
fn the_command_gets_each_name_and_its_token_in_the_users_order() {
    let world = World::new();
    let script = format!("env > env; {}", stay("in"));
    let run = world.start_script(&["-a", "b c=\"$d\"", "-a", "a", "z", "-a", "a"], &script);
    world.await_file("in");
    let environment = world.read("env");
    let has = |line: String| assert!(environment.lines().any(|it| it == line), "{line}");
    has("CERROJO_LOCK_COUNT=4".to_owned());
    for (end, name) in [("", "z"), ("_1", "z"), ("_2", "b c=\"$d\""), ("_3", "a"), ("_4", "a")] {
        let holder = &world.objects(&["show", name])[0];
        has(format!("CERROJO_LOCK{end}={name}"));
        has(format!("CERROJO_TOKEN{end}={}", holder["token"].as_str().unwrap()));
    }
    world.leave("in", run);
    assert_eq!(world.run(&["ls"]).stdout, "");
}

#[test]
fn an_inner_run_leaves_no_name_of_the_outer_one() {
    let cerrojo = env!("CARGO_BIN_EXE_cerrojo");
    let echo =
        "echo $CERROJO_LOCK_COUNT $CERROJO_LOCK_1 ${CERROJO_LOCK_2-no} ${CERROJO_TOKEN_2-no}";
    let run = World::new().run(&["run", "a", "-a", "b", "--", cerrojo, "run", "c", "-c", echo]);
    assert_eq!(run.stdout, "1 c no no\n", "{run:?}");
}

#[test]
fn a_hundred_of_the_longest_names_fit_and_one_more_is_refused() {
    let world = World::new();
    let names: Vec<_> = (100..=200).map(|n| format!("--and={n}{}", "\"".repeat(509))).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let run = world.run_script(&names[1..], "echo ${#CERROJO_LOCK_100}");
    assert_eq!(run.stdout, "512\n", "{}", run.stderr);
    world.run_script(&names, "true").assert_code(64);
}

#[test]
fn it_is_all_names_or_none_and_the_awaited_one_is_named() {
    let world = World::new();
    let holder = world.enter("in", &["b"]);
    let all = ["-a", "c", "-a", "b", "-a", "a"];
    for wait in ["-n", "-w100ms"] {
        let refused = world.run_script(&[&all[..], &[wait]].concat(), "true");
        refused.assert_code(75);
        assert!(refused.stderr.contains("`b` is taken"), "{refused:?}");
        assert_eq!(world.objects(&["ls"]).len(), 1);
    }
    let waiter = world.start_script(&all, "test ! -e in").waiting();
    assert!(waiter.said().contains("waiting for `b`"), "{}", waiter.said());
    world.leave("in", holder);
    waiter.finish().assert_code(0);
}

#[test]
fn opposite_orders_do_not_deadlock() {
    let world = World::new();
    let script = "n=$(cat count 2>/dev/null || echo 0); sleep 0.01; echo $((n + 1)) > count";
    let orders = [["a", "-a", "b"], ["b", "-a", "c"], ["c", "-a", "a"], ["b", "-a", "a"]];
    let runs = [orders, orders].concat();
    let runs: Vec<_> = runs.iter().map(|names| world.start_script(names, script)).collect();
    runs.into_iter().for_each(|run| run.finish().assert_code(0));
    assert_eq!(world.read("count"), "8\n");
}

#[test]
fn the_loss_of_one_name_ends_the_command_and_frees_the_others() {
    let world = World::new();
    let run = world.enter("in", &["a", "-a", "b", "--ttl", "4s"]);
    world.run(&["break", "b", "--yes", "--now"]).assert_code(0);
    let run = run.finish();
    run.assert_code(79);
    assert!(run.stderr.contains("the lease of `a` or `b` could not be kept"), "{run:?}");
    assert_eq!(world.run(&["ls"]).stdout, "");
}

#[test]
fn a_short_job_keeps_all_its_names() {
    let world = World::new();
    world.run_script(&["a", "-a", "b", "--hold-at-least", "10m"], "true").assert_code(0);
    let ends = world.objects(&["ls"]).into_iter().map(|lock| lock["ends_in_ms"].as_u64().unwrap());
    assert_eq!(ends.filter(|ends_in_ms| *ends_in_ms > 300_000).count(), 2);
    let short = ["c", "-a", "d", "--ttl", "10m", "--hold-at-least", "500ms"];
    world.run_script(&short, "true").assert_code(0);
    world.run_script(&["c", "-a", "d"], "true").assert_code(0);
}

#[test]
fn without_a_command_each_name_has_a_line() {
    let world = World::new();
    let holder = world.start(&["run", "--json", "--shared", "-a", "b", "-a", "a"]);
    eventually("two lines", || objects(&holder.told()).len() == 2);
    let told = objects(&holder.told());
    assert_eq!([&told[0]["name"], &told[1]["name"], &told[1]["share"]], ["b", "a", "shared"]);
    holder.signal(Signal::TERM);
    holder.finish().assert_code(0);
    assert_eq!(world.run(&["ls"]).stdout, "");
}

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
