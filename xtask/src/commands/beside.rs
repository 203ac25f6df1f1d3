//! Programs that have this crate beside others. The linker takes one SQLite, so all who bring one must agree on its version.

use std::{fs, path::Path};

use crate::process::{Outcome, cargo, root, run as run_command};

/// Crates that users have beside it, with the embedded store, which is a default feature.
const OTHERS: &[(&str, &str)] = &[
    ("sqlx-0.8", r#"sqlx = { version = "0.8", features = ["sqlite", "runtime-tokio"] }"#),
    ("sqlx-0.9", r#"sqlx = { version = "0.9", features = ["sqlite", "runtime-tokio"] }"#),
    ("sea-orm-1", r#"sea-orm = { version = "1", features = ["sqlx-sqlite", "runtime-tokio"] }"#),
    ("diesel-2", r#"diesel = { version = "2", features = ["sqlite"] }"#),
    ("rusqlite-0.37", r#"rusqlite = "0.37""#),
];

/// The oldest that our code is for.
const OLDEST: (&str, &str) = ("rusqlite-0.32", r#"rusqlite = "0.32""#);

/// Cargo finds versions for each of them.
pub(crate) fn resolves() -> Outcome {
    OTHERS.iter().try_for_each(|other| cargo_at(other, "generate-lockfile --quiet"))
}

/// Our code compiles with the oldest SQLite, too.
pub(crate) fn compiles() -> Outcome {
    cargo_at(&OLDEST, "check --quiet")
}

fn cargo_at((name, dependency): &(&str, &str), words: &str) -> Outcome {
    let folder = root().join("target/beside").join(name);
    make(&folder, dependency).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut command = cargo(words);
    let target = root().join("target/beside/target");
    run_command(command.current_dir(&folder).env("CARGO_TARGET_DIR", target))
}

/// A program of nobody's workspace.
fn make(folder: &Path, dependency: &str) -> std::io::Result<()> {
    let ours = root().join("crates/cerrojo");
    let manifest = format!(
        "[package]\nname = \"beside\"\nedition = \"2024\"\n\n[workspace]\n\n[dependencies]\ncerrojo = {{ path = {ours:?} }}\n{dependency}\n"
    );
    fs::create_dir_all(folder.join("src"))?;
    fs::write(folder.join("src/lib.rs"), "")?;
    fs::write(folder.join("Cargo.toml"), manifest)
}
