//! Finds the npm package `redlock`, and starts the client that uses it.

use std::{env, fs, path::PathBuf, process::Command};

use cerrojo::clock;
use cerrojo_testbed::{Need, need};

const SCRIPT: &str = include_str!("node_redlock.mjs");

/// The versions that the scenario's expectation is about.
const INSTALL: &str = "npm install redlock@5.0.0-beta.2 ioredis@6";

/// What to install first; `None` if all is there.
pub(crate) fn missing() -> Option<String> {
    let no_package = || {
        format!(
            "node-redlock 5 is neither in ./node_modules nor in NODE_PATH: run `{INSTALL}` in this folder"
        )
    };
    if need("node") != Need::There {
        return Some("Node.js 26 is not installed: see https://nodejs.org/en/download".to_owned());
    }
    packages().is_none().then(no_package)
}

/// The version that is installed.
pub(crate) fn version() -> Option<String> {
    packages().map(|(_, version)| version)
}

pub(crate) fn command() -> Command {
    let mut command = Command::new("node");
    // Node's clock stops in a suspend, and the history's does not.
    let offset_ns = clock::suspended().as_nanos().to_string();
    command.args(["--input-type=module", "--eval", SCRIPT]).env("CLOCK_OFFSET_NS", offset_ns);
    command.envs(packages().map(|(folder, _)| ("PACKAGES", folder)));
    command
}

/// The first folder with both packages, and the version of `redlock`.
fn packages() -> Option<(PathBuf, String)> {
    let listed = env::var_os("NODE_PATH").unwrap_or_default();
    let folders = env::split_paths(&listed).chain(["node_modules".into()]);
    folders.filter(|folder| folder.join("ioredis").is_dir()).find_map(|folder| {
        let manifest = fs::read(folder.join("redlock/package.json")).ok()?;
        let manifest: serde_json::Value = serde_json::from_slice(&manifest).ok()?;
        let version = manifest.get("version")?.as_str()?.trim_start_matches('v');
        let folder = folder.canonicalize().ok()?;
        version.starts_with("5.").then(|| (folder, version.to_owned()))
    })
}
