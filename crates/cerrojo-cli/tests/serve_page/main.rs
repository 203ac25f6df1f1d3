//! The page of `cerrojo serve` in headless Chromium, against the real server.
//!
//! Each exported function of `tests/*.ts` is a test. They run one at a time, in one browser.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![allow(clippy::print_stderr, reason = "it says why tests are ignored")]
#![cfg(target_os = "linux")]

mod driver;
mod linters;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, Mutex},
};

use cerrojo_testbed::need;
use libtest_mimic::{Arguments, Trial};

use crate::driver::Driver;

const PROGRAMS: [&str; 4] = ["node", "chromium", "redis-server", "nginx"];
const PACKAGES: [&str; 2] = ["axe-core", "playwright-core"];

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let (driver, missing) = (Arc::new(Mutex::new(Driver::default())), missing());
    if !missing.is_empty() {
        eprintln!("missing: {}; `cargo xtask test` installs that", missing.join(", "));
    }
    let tests = names().into_iter().map(|name| {
        let driver = Arc::clone(&driver);
        let test = Trial::test(name.clone(), move || Ok(driver.lock().unwrap().run(&name)?));
        test.with_ignored_flag(!missing.is_empty())
    });
    libtest_mimic::run(&arguments, tests.chain([linters::test()]).collect()).exit_code()
}

fn missing() -> Vec<&'static str> {
    let programs = PROGRAMS.into_iter().filter(|program| need(program).is_ignored());
    let manifest =
        |package: &str| node_folder().join(format!("node_modules/{package}/package.json"));
    let is_missing = |package: &&str| need(manifest(package).to_str().unwrap()).is_ignored();
    programs.chain(PACKAGES.into_iter().filter(is_missing)).collect()
}

/// Such as `search::a_search_finds_names_by_their_start_and_survives_a_reload`.
fn names() -> Vec<String> {
    let files = fs::read_dir(sources().join("tests")).unwrap();
    let mut names: Vec<_> = files.flat_map(|file| names_in(&file.unwrap().path())).collect();
    names.sort();
    names
}

fn names_in(file: &Path) -> Vec<String> {
    let (group, text) =
        (file.file_stem().unwrap().to_str().unwrap(), fs::read_to_string(file).unwrap());
    let heads = text.lines().filter_map(|line| line.strip_prefix("export async function "));
    let names: Vec<_> =
        heads.map(|head| format!("{group}::{}", head.split('(').next().unwrap())).collect();
    assert!(!names.is_empty(), "no test in {}", file.display());
    names
}

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/serve_page")
}

fn node_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/peers/node")
}
