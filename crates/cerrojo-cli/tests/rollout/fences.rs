//! The earlier program and today's write in turns to one file, log and object.

use std::process::Command;

use crate::world::{Running, World};

pub(crate) fn share(old: &str) {
    let (world, new) = (World::new(), env!("CARGO_BIN_EXE_cerrojo"));
    let object = format!("file://{}", world.path("object").display());
    // A program that knows `--lock` must name the lock, or the bound fence refuses it.
    let help = world.prepare(Command::new(old)).args(["fence", "write", "--help"]).output();
    let old_names_its_lock = String::from_utf8_lossy(&help.unwrap().stdout).contains("--lock ");
    for (verb, path) in [("write", "FILE"), ("append", "LOG"), ("write", &object)] {
        let pass = |program: &str, token: u64| {
            let mut command = world.prepare(Command::new(program));
            command.args([
                "fence",
                verb,
                path,
                "--token",
                &token.to_string(),
                "--store-id",
                &"a".repeat(32),
            ]);
            command.args(
                ["--lock", "counter"].into_iter().filter(|_| program == new || old_names_its_lock),
            );
            Running::start(command).finish().code()
        };
        for (token, program, other) in [(2, old, new), (3, new, old), (4, old, new), (5, new, old)]
        {
            assert_eq!([pass(program, token), pass(other, token - 1)], [0, 73], "{path} {token}");
        }
    }
    for program in [old, new] {
        let records =
            world.prepare(Command::new(program)).args(["fence", "records", "LOG"]).output();
        assert_eq!(records.unwrap().stdout, b"\n\n\n\n");
    }
}
