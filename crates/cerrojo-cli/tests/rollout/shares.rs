//! Readers and permits of today's program, beside an earlier program that takes exclusive locks, and shares too if it knows them.

use std::process::Command;

use serde_json::Value;

use crate::{
    Release,
    world::{Running, World, answer, as_owner, stay},
};

struct Fleet<'a> {
    world: &'a World,
    old: &'a str,
    /// The option of today's program. At least two such holds fit together.
    share: &'a str,
}

pub(crate) fn beside(world: &World, old: &Release, store: &str) {
    // Redlock has no permits.
    let shares =
        if store == "redlock" { &["--shared"][..] } else { &["--shared", "--permits=1/2"] };
    for share in shares {
        let fleet = Fleet { world, old: &old.program, share };
        fleet.the_old_one_waits_for_the_last_holder(&format!("last{share}"));
        fleet.its_hold_keeps_all_out_and_its_release_lets_all_in(&format!("first{share}"));
        fleet.its_other_commands_do_no_harm(&format!("harm{share}"));
        if old.has_shares {
            for (order, [first, second]) in orders(&old.program) {
                let pair = Pair { world, first, second, share };
                pair.they_hold_together_and_keep_writers_out(&format!("both{share}{order}"));
                pair.a_writer_keeps_the_other_out_until_it_downgrades(&format!(
                    "down{share}{order}"
                ));
            }
        }
    }
}

fn orders(old: &str) -> [(&str, [&str; 2]); 2] {
    let new = env!("CARGO_BIN_EXE_cerrojo");
    [("-old-first", [old, new]), ("-new-first", [new, old])]
}

impl Fleet<'_> {
    fn the_old_one_waits_for_the_last_holder(&self, name: &str) {
        let Self { world, share, .. } = *self;
        let [one, two] = ["one", "two"].map(|tag| world.enter(tag, &[name, share]));
        assert_eq!(self.old(&["run", name, "-n", "--", "true"]), 75, "{name}");
        let old = self.start_old(&["run", name, "-c", "test ! -e two"]).waiting();
        world.leave("one", one);
        assert_eq!(self.old(&["run", name, "-w", "100ms", "--", "true"]), 75, "{name}");
        world.leave("two", two);
        old.finish().assert_code(0);
    }

    fn its_hold_keeps_all_out_and_its_release_lets_all_in(&self, name: &str) {
        let Self { world, share, .. } = *self;
        let old = self.start_old(&["run", name, "-c", &stay("old")]);
        world.await_file("old");
        assert_eq!(world.attempt(&[name, share]), 75, "{name}");
        let waiters = ["one", "two"].map(|tag| (tag, world.queue(tag, &[name, share])));
        let waiters = waiters.map(|(tag, waiter)| (tag, waiter.waiting()));
        assert!(waiters.iter().all(|(tag, _)| !world.path(tag).exists()), "{name}");
        world.leave("old", old);
        waiters.iter().for_each(|(tag, _)| world.await_file(tag));
        assert_eq!(self.old(&["run", name, "-n", "--", "true"]), 75, "{name}");
        waiters.into_iter().for_each(|(tag, waiter)| world.leave(tag, waiter));
    }

    /// The old program's `break` may miss a holder. That holder must then still keep all others out.
    fn its_other_commands_do_no_harm(&self, name: &str) {
        let Self { world, share, .. } = *self;
        let holders = [(); 2].map(|()| answer(&world.run(&["acquire", name, share, "-n"])));
        let renewable = || {
            let owners = holders.iter().map(|holder| holder["owner"].as_str().unwrap());
            owners.filter(|owner| as_owner(world, owner, &["renew", name]).code() == 0).count()
        };
        let is_taken =
            || self.old(&["run", name, "-n", "--", "true"]) == 75 && world.attempt(&[name]) == 75;
        assert!(self.start_old(&["ls", name]).finish().stdout.contains(name), "{name}");
        for command in [&["show", name][..], &["prune"], &["store", "init"]] {
            assert_eq!(self.old(command), 0, "{name}: {command:?}");
        }
        assert!(is_taken() && renewable() == 2, "{name}");
        assert_eq!(self.old(&["break", name, "--yes"]), 0, "{name}");
        assert!(is_taken(), "{name}: the holders are valid until their TTL ends");
        assert!(share == "--shared" || world.attempt(&[name, share]) == 75, "{name}");
        assert_eq!(self.old(&["break", name, "--yes", "--now"]), 0, "{name}");
        assert!(is_taken() || renewable() == 0, "{name}");
        // On PostgreSQL the old program's `init` has restored the old functions, which let waiters in one by one.
        world.run(&["store", "init"]).assert_code(0);
    }

    /// The exit code of the old program.
    fn old(&self, arguments: &[&str]) -> i32 {
        self.start_old(arguments).finish().code()
    }

    fn start_old(&self, arguments: &[&str]) -> Running {
        start(self.world, self.old, arguments)
    }
}

/// Two programs that both know shares. One is the earlier program, and one is today's.
struct Pair<'a> {
    world: &'a World,
    first: &'a str,
    second: &'a str,
    /// Two such holds fit together.
    share: &'a str,
}

impl Pair<'_> {
    fn they_hold_together_and_keep_writers_out(&self, name: &str) {
        let Self { world, first, second, share } = *self;
        let [one, two] = [(first, "one"), (second, "two")].map(|(program, tag)| {
            let holder = start(world, program, &["run", name, share, "-n", "-c", &stay(tag)]);
            world.await_file(tag);
            holder
        });
        for program in [first, second] {
            let shown = start(world, program, &["--json", "show", name]).finish();
            assert_eq!(shown.stdout.lines().count(), 2, "{name}: {shown:?}");
            assert_eq!(self.attempt(program, name, "-x"), 75, "{name}");
            // A third reader fits, and a third permit does not.
            let third = if share == "--shared" { 0 } else { 75 };
            assert_eq!(self.attempt(program, name, share), third, "{name}");
        }
        let writer = start(world, first, &["run", name, "-c", "test ! -e two"]).waiting();
        world.leave("one", one);
        assert_eq!(self.attempt(first, name, "-x"), 75, "{name}");
        world.leave("two", two);
        writer.finish().assert_code(0);
    }

    /// Each program also renews and releases what the other has acquired.
    fn a_writer_keeps_the_other_out_until_it_downgrades(&self, name: &str) {
        let Self { world, first, second, share } = *self;
        let acquire = |program, share| {
            answer(&start(world, program, &["acquire", name, share, "-n"]).finish())
        };
        let for_holder = |program, command, holder: &Value| {
            let owner = holder["owner"].as_str().unwrap();
            answer(&start(world, program, &["--json", command, name, "--owner", owner]).finish())
        };
        let writer = acquire(first, "-x");
        assert_eq!(self.attempt(second, name, share), 75, "{name}");
        for_holder(second, "downgrade", &writer);
        assert_eq!(self.attempt(first, name, "--shared"), 0, "{name}");
        assert_eq!(self.attempt(second, name, "-x"), 75, "{name}");
        for_holder(first, "release", &writer);

        let holder = acquire(second, share);
        let token = |grant: &Value| grant["token"].as_str().map(|it| it.parse::<u64>().unwrap());
        assert!(token(&writer).is_none() || token(&writer) < token(&holder), "{name}");
        let renewed = for_holder(first, "renew", &holder);
        assert_eq!((&renewed["share"], token(&renewed)), (&holder["share"], token(&holder)));
        for_holder(first, "release", &holder);
        assert_eq!(self.attempt(first, name, "-x"), 0, "{name}");
    }

    /// The exit code of a run that does not wait.
    fn attempt(&self, program: &str, name: &str, share: &str) -> i32 {
        start(self.world, program, &["run", name, share, "-n", "--", "true"]).finish().code()
    }
}

pub(crate) fn start(world: &World, program: &str, arguments: &[&str]) -> Running {
    let mut command = world.prepare(Command::new(program));
    command.args(arguments);
    Running::start(command)
}
