//! Programs that have this crate beside others. The linker takes one SQLite, so all who bring one must agree on its version.

use std::path::{Path, PathBuf};

use crate::{
    files,
    process::{Outcome, cargo, root, run as run_command},
};

/// Crates that users have beside it, with the embedded store, which is a default feature.
const OTHERS: &[(&str, &str)] = &[
    ("sqlx-0.8", r#"sqlx = { version = "0.8", features = ["sqlite", "runtime-tokio"] }"#),
    ("sqlx-0.9", r#"sqlx = { version = "0.9", features = ["sqlite", "runtime-tokio"] }"#),
    ("sea-orm-1", r#"sea-orm = { version = "1", features = ["sqlx-sqlite", "runtime-tokio"] }"#),
    ("diesel-2", r#"diesel = { version = "2", features = ["sqlite"] }"#),
    ("rusqlite-0.37", r#"rusqlite = "0.37""#),
];

/// The oldest rusqlite that we support.
const OLDEST: (&str, &str) = ("rusqlite-0.32", r#"rusqlite = "0.32""#);

/// Checks that cargo can resolve our dependencies together with each of the other crates.
pub(crate) fn resolves() -> Outcome {
    let resolve = |other| cargo_at(&program(other)?, "generate-lockfile --quiet");
    OTHERS.iter().try_for_each(resolve)
}

/// Our code compiles with the oldest SQLite, too. The other crates have the workspace's versions, and most are reused.
pub(crate) fn compiles() -> Outcome {
    let folder = program(&OLDEST)?;
    files::copy(&root().join("Cargo.lock"), &folder.join("Cargo.lock"))?;
    cargo_at(&folder, "check --quiet")
}

fn cargo_at(folder: &Path, words: &str) -> Outcome {
    run_command(cargo(words).current_dir(folder).env("CARGO_TARGET_DIR", root().join("target")))
}

/// Writes a package outside the workspace, and returns its folder. Its dependencies have the workspace's profile.
fn program((name, dependency): &(&str, &str)) -> Result<PathBuf, String> {
    let (folder, ours) = (root().join("target/beside").join(name), root().join("crates/cerrojo"));
    let manifest = format!(
        "[package]\nname = \"beside\"\nedition = \"2024\"\n\n[workspace]\n\n\
         [profile.dev.package.\"*\"]\ndebug = false\n\n\
         [dependencies]\ncerrojo = {{ path = {ours:?} }}\n{dependency}\n"
    );
    files::write(&folder.join("src/lib.rs"), "")?;
    files::write(&folder.join("Cargo.toml"), &manifest)?;
    Ok(folder)
}
