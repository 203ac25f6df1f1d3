//! The commands that the README promises to work on a fresh machine.

use std::fs;

use crate::process::{self, Outcome};

/// Runs the main job on the embedded store.
pub(crate) const RUN: &str =
    r#"cargo run --release -p cerrojo-cli -- run nightly-report -- echo "the lock is mine""#;
/// Installs what the tests need and passes them all.
pub(crate) const TEST: &str = "cargo xtask test";

/// The README says the commands that the gates run.
pub(crate) fn names_the_commands() -> Outcome {
    let readme = read()?;
    let unsaid = [RUN, TEST].into_iter().find(|command| !readme.contains(command));
    unsaid.map_or(Ok(()), |command| Err(format!("the README does not say `{command}`")))
}

/// The program of the README, taken out of the page with the lines for its `Cargo.toml`, runs as it stands.
pub(crate) fn example_runs() -> Outcome {
    let root = process::root();
    let (readme, folder) = (read()?, root.join("target/readme"));
    let manifest =
        block(&readme, "toml")?.replace("cerrojo/crates", &format!("{}/crates", root.display()));
    let package = "[package]\nname = \"readme\"\nedition = \"2024\"\n\n[workspace]\n\n";
    let files = [
        ("Cargo.toml", format!("{package}{manifest}")),
        ("src/main.rs", block(&readme, "rust")?.to_owned()),
    ];
    fs::create_dir_all(folder.join("src")).map_err(|e| format!("{}: {e}", folder.display()))?;
    for (name, text) in files {
        let file = folder.join(name);
        fs::write(&file, text).map_err(|e| format!("{}: {e}", file.display()))?;
    }
    let mut command =
        process::cargo("run --manifest-path target/readme/Cargo.toml --target-dir target");
    let printed = process::output(&mut command)?;
    if printed.starts_with("paid under token ") {
        Ok(())
    } else {
        Err(format!("it printed {printed:?}"))
    }
}

/// The first block of a language.
fn block<'a>(page: &'a str, language: &str) -> Result<&'a str, String> {
    let start = page.split_once(&format!("```{language}\n")).map(|(_, rest)| rest);
    let block = start.and_then(|rest| rest.split_once("```"));
    block.map(|(block, _)| block).ok_or_else(|| format!("the README has no block of {language}"))
}

fn read() -> Result<String, String> {
    let path = process::root().join("README.md");
    fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))
}

/// The first command runs, on a store of its own that is removed afterwards.
pub(crate) fn first_command_runs() -> Outcome {
    let folder = std::env::temp_dir().join(format!("cerrojo-ci-{}", std::process::id()));
    let mut command = process::cargo("run --release -p cerrojo-cli --");
    command.arg("--store").arg(format!("local:{}", folder.display()));
    command.args(["run", "nightly-report", "--", "echo", "the lock is mine"]);
    let printed = process::output(&mut command);
    let removed = fs::remove_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()));
    match printed?.as_str() {
        "the lock is mine\n" => removed,
        other => Err(format!("it printed {other:?}")),
    }
}
