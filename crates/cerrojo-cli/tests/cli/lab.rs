//! `cerrojo lab` finds the lab, and hands it all its words.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use crate::world::{Finished, Running, World};

/// Runs a copy of the program in the folder `bin`, where the workspace's own lab is not beside it. The `PATH` is `path`.
fn run(world: &World, arguments: &[&str]) -> Finished {
    let program = world.path("bin/cerrojo");
    if !program.exists() {
        fs::create_dir_all(world.path("bin")).unwrap();
        // By another process: a file that this one has open for writing could not be executed.
        let copy = Command::new("cp").arg(env!("CARGO_BIN_EXE_cerrojo")).arg(&program).status();
        assert!(copy.unwrap().success());
    }
    let mut command = world.prepare(Command::new(program));
    command.args(arguments).env("PATH", world.path("path"));
    Running::start(command).finish()
}

fn install(program: &str, folder: &Path) {
    fs::create_dir_all(folder).unwrap();
    symlink(program, folder.join("cerrojo-lab")).unwrap();
}

#[test]
fn the_lab_is_found_beside_the_program_or_on_the_path() {
    let world = World::new();
    let missing = run(&world, &["lab", "list"]);
    missing.assert_code(127);
    assert!(
        missing.stderr.contains("cargo install --locked --path crates/cerrojo-lab"),
        "{missing:?}"
    );

    install("/bin/sh", &world.path("path"));
    let words = [
        "lab",
        "-c",
        r#"printf '%s|' "$@"; exit 3"#,
        "sh",
        "--store",
        "a b",
        "--json",
        "--",
        "--help",
    ];
    let found = run(&world, &words);
    found.assert_code(3);
    assert_eq!(found.stdout, "--store|a b|--json|--|--help|");
    run(&world, &["--json", "lab", "list"]).assert_code(64);

    install("/bin/false", &world.path("bin"));
    run(&world, &words).assert_code(1);
}
