//! Readers and permits.

use serde_json::Value;

use crate::{
    background_holder::BackgroundHolder,
    scripts::acquire,
    world::{World, as_owner, eventually},
};

fn field(objects: &[Value], key: &str) -> Vec<String> {
    objects.iter().map(|object| object[key].as_str().unwrap().to_owned()).collect()
}

#[test]
fn readers_run_together_and_a_writer_waits_for_the_last() {
    let world = World::new();
    let (one, two) = (world.enter("one", &["x", "--shared"]), world.enter("two", &["-s", "x"]));
    assert_eq!(world.read("one"), "shared\n");
    let script = "test ! -e two && test ! -e late && echo $CERROJO_LOCK_SHARE";
    let writer = world.start_script(&["x", "-x"], script);
    eventually("a new reader stands behind the writer", || world.attempt(&["x", "-s"]) == 75);
    let late = world.queue("late", &["x", "-s"]).waiting();
    world.leave("one", one);
    world.leave("two", two);
    assert_eq!(writer.finish().stdout, "exclusive\n");
    world.await_file("late");
    world.leave("late", late);
}

#[test]
fn permits_are_counted_and_taken_all_at_once() {
    let world = World::new();
    let one = world.enter("one", &["x", "--permits", "1/4"]);
    let _two = world.enter("two", &["x", "--permits", "2/4"]);
    assert_eq!(world.read("two"), "2/4\n");
    for (permits, code) in [("1/4", 0), ("2/4", 75), ("1/5", 69)] {
        assert_eq!(world.attempt(&["x", "--permits", permits]), code, "{permits}");
    }
    assert_eq!(world.attempt(&["x", "--shared"]), 75);
    let next = world.start_script(&["x", "--permits", "2/4"], "test ! -e one").waiting();
    world.leave("one", one);
    next.finish().assert_code(0);
}

#[test]
fn acquire_takes_a_share_with_and_without_its_background_holder() {
    let world = World::new();
    let own = std::process::id().to_string();
    for (name, options, share) in
        [("r", &["--shared"][..], "shared"), ("p", &["--permits", "1/2"], "1/2")]
    {
        let (plain, owner) = acquire(&world, &[&[name, "-n"], options].concat());
        let (kept, _) = acquire(&world, &[&[name, "-n", "--pid", &own], options].concat());
        let _background_holder = BackgroundHolder::of(&kept);
        assert_eq!(field(&[plain, kept], "share"), [share, share]);
        let renewed = as_owner(&world, &owner, &["renew", name]);
        assert_eq!(crate::world::answer(&renewed)["share"], share);
        as_owner(&world, &owner, &["release", name]).assert_code(0);
        assert_eq!(field(&world.objects(&["show", name]), "share"), [share]);
    }
}

#[test]
fn a_run_without_a_command_says_its_share() {
    let world = World::new();
    let holder = world.start(&["run", "x", "--permits", "1/4"]);
    eventually("it holds", || holder.told().starts_with("x is held by us (1/4), token "));
}

#[test]
fn a_downgrade_lets_readers_in_and_no_writer() {
    let world = World::new();
    let own = std::process::id().to_string();
    let (kept, owner) = acquire(&world, &["x", "--pid", &own]);
    let _background_holder = BackgroundHolder::of(&kept);
    let reader = world.start_script(&["x", "-s"], "true").waiting();
    for _ in 0..2 {
        as_owner(&world, &owner, &["downgrade", "x"]).assert_code(0);
    }
    reader.finish().assert_code(0);
    assert_eq!(world.attempt(&["x"]), 75);
    let shown = world.objects(&["show", "x"]);
    assert_eq!((&shown[0]["share"], &shown[0]["token"]), (&"shared".into(), &kept["token"]));
    as_owner(&world, &owner, &["release", "x"]).assert_code(0);
    as_owner(&world, &owner, &["downgrade", "x"]).assert_code(79);
    let (_, owner) = acquire(&world, &["p", "--permits", "1/2"]);
    as_owner(&world, &owner, &["downgrade", "p"]).assert_code(69);
}

#[test]
fn a_listing_has_every_holder() {
    let world = World::new();
    for name in ["a", "a", "a/1", "a/1", "b"] {
        acquire(&world, &[name, "--shared"]);
    }
    assert_eq!(field(&world.objects(&["ls"]), "name"), ["a", "a", "a/1", "a/1", "b"]);
    assert_eq!(field(&world.objects(&["ls", "a"]), "name"), ["a", "a", "a/1", "a/1"]);
}

#[test]
fn a_break_hits_one_holder_or_all() {
    let world = World::new();
    let owners = [(); 3].map(|()| acquire(&world, &["x", "--shared"]).1);
    let ids = field(&world.objects(&["show", "x"]), "owner");
    let broken = |options: &[&str]| {
        let broken = world.objects(&[&["break", "x", "--yes", "--now"], options].concat());
        let holders: Vec<_> = broken.iter().map(|line| line["holder"].clone()).collect();
        field(&holders, "owner")
    };
    world.run(&["break", "x", "--yes", "--holder", ""]).assert_code(64);
    assert_eq!(broken(&["--holder", &ids[1]]), [ids[1].as_str()]);
    let again = world.run(&["break", "x", "--yes", "--holder", &owners[1]]);
    again.assert_code(1);
    assert_eq!(again.stdout, format!("x has no holder {}\n", ids[1]), "no whole owner id");
    as_owner(&world, &owners[1], &["renew", "x"]).assert_code(79);
    as_owner(&world, &owners[0], &["renew", "x"]).assert_code(0);
    assert_eq!(broken(&[]), [ids[0].as_str(), ids[2].as_str()]);
    world.run(&["show", "x"]).assert_code(1);
}
