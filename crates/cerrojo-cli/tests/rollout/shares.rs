//! Readers and permits of today's program, beside an earlier program that knows only exclusive locks.

use std::process::Command;

use crate::world::{Running, World, answer, as_owner, stay};

struct Fleet<'a> {
    world: &'a World,
    old: &'a str,
    /// The option of today's program. At least two such holds fit together.
    share: &'a str,
}

pub(crate) fn beside(world: &World, old: &str, store: &str) {
    // Redlock has no permits.
    let shares =
        if store == "redlock" { &["--shared"][..] } else { &["--shared", "--permits=1/2"] };
    for share in shares {
        let fleet = Fleet { world, old, share };
        fleet.the_old_one_waits_for_the_last_holder(&format!("last{share}"));
        fleet.its_hold_keeps_all_out_and_its_release_lets_all_in(&format!("first{share}"));
        fleet.its_other_commands_do_no_harm(&format!("harm{share}"));
    }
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

    /// Its `break` may miss a holder. But then that holder still keeps all others out.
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
        // On PostgreSQL its `init` has put the old functions back, which let waiters in one by one.
        world.run(&["store", "init"]).assert_code(0);
    }

    /// The exit code of the old program.
    fn old(&self, arguments: &[&str]) -> i32 {
        self.start_old(arguments).finish().code()
    }

    fn start_old(&self, arguments: &[&str]) -> Running {
        let mut command = self.world.prepare(Command::new(self.old));
        command.args(arguments);
        Running::start(command)
    }
}
