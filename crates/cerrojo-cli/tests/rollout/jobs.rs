//! To an earlier program, a job that runs once is an ordinary lock.

use std::process::Command;

use crate::{
    Release,
    world::{Running, World},
};

pub(crate) fn beside(world: &World, other: &Release, store: &str) {
    let job = ["job", "--once-for=v7"];
    if store == "old_server" && !other.has_jobs {
        let refused = world.run_script(&job, "true");
        assert!(refused.code() == 69 && refused.stderr.contains("upgrade"), "{refused:?}");
        return;
    }
    let old = |line: &str| {
        let mut command = world.prepare(Command::new(&other.program));
        command.args(line.split(' '));
        Running::start(command).finish()
    };
    drop(std::fs::remove_file(world.path("let-go")));
    let running = world.enter("job", &job);
    old("run job -n -- true").assert_code(75);
    world.leave("job", running);
    for (line, code) in
        [("run job -- true", 0), ("break job --yes --now", 1), ("prune", 0), ("ls", 0)]
    {
        old(line).assert_code(code);
    }
    assert!(!old("ls").stdout.contains("job"));
    world.run_script(&job, "false").assert_code(0);
}
