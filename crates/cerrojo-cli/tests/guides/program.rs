//! The Rust programs of the pages. They are linked into this program, which starts itself to run one.

use std::{env, process::ExitCode};

use cerrojo_tests::guides::PROGRAMS;

use crate::page;

const FLAG: &str = "--guide-program=";

/// The `main` that this process was started for.
pub(crate) fn requested() -> Option<fn() -> ExitCode> {
    let index: usize = env::args().nth(1)?.strip_prefix(FLAG)?.parse().ok()?;
    Some(PROGRAMS[index].1)
}

/// The shell command that stands for `cargo run` in a package with these two blocks.
pub(crate) fn command(manifest: &str, source: &str) -> String {
    assert_dependencies(manifest, source);
    let Some(index) = PROGRAMS.iter().position(|(text, _)| *text == source) else {
        panic!("copy the page's program to its file in crates/cerrojo-tests/guides");
    };
    format!("exec '{}' {FLAG}{index}", env::current_exe().unwrap().display())
}

/// The page lists the crates that its program uses, in the versions that it is compiled with.
fn assert_dependencies(manifest: &str, source: &str) {
    let workspace = page::read("Cargo.toml");
    for name in ["axum", "cerrojo", "sqlx", "tokio", "tokio-postgres"] {
        let is_used = source.contains(&format!("{}::", name.replace('-', "_")));
        assert_eq!(first_text(manifest, name).is_some(), is_used, "{name}");
    }
    for (name, _) in manifest.lines().filter_map(|line| line.split_once(" = ")) {
        let ours = first_text(&workspace, name).unwrap();
        let listed = first_text(manifest, name).unwrap();
        if name == "cerrojo" {
            assert_eq!(listed, format!("../cerrojo/{ours}"), "the path into a clone");
            continue;
        }
        assert!(format!("{ours}.").starts_with(&format!("{listed}.")), "{name}: {ours}, {listed}");
    }
}

/// The first quoted text in the value of a key.
fn first_text<'a>(manifest: &'a str, key: &str) -> Option<&'a str> {
    manifest.split_once(&format!("\n{key} = "))?.1.split('"').nth(1)
}
