//! One run under several names.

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
