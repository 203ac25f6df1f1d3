//! What the tests share: the program, a client for it, the pages of the manual, and making a test of a function.

mod client;
mod connection;
mod program;

use std::{
    any::type_name_of_val,
    fs,
    path::{Path, PathBuf},
};

use cerrojo_testbed::need;
pub(crate) use cerrojo_tests::block_until as until;
use cerrojo_tests::rounds;
use libtest_mimic::Trial;

pub(crate) use client::{Client, OWNER, STRANGER, encoded};
pub(crate) use connection::{Answer, Connection, Stream, assert_fields, text};
pub(crate) use program::{
    ALL, Files, Namespace, await_log, beside, cerrojo, command, curl, entry, launch, logged,
    logged_in, refusal, serve, serve_on,
};

/// A test that is called what its function is called.
pub(crate) fn test(proof: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(type_name_of_val(&proof).trim_start_matches("serve::"), || {
        proof();
        Ok(())
    })
}

/// A test that is ignored if one of the programs is not installed.
pub(crate) fn needing(programs: &[&str], proof: impl FnOnce() + Send + 'static) -> Trial {
    test(proof).with_ignored_flag(programs.iter().any(|program| need(program).is_ignored()))
}

/// The tests that only the long form has.
pub(crate) fn long<const N: usize>(tests: [Trial; N]) -> Vec<Trial> {
    rounds(Vec::new(), tests.into())
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// The first code block of the page that contains `mark`.
pub(crate) fn block(page: &str, mark: &str) -> String {
    let page = fs::read_to_string(repository(page)).unwrap();
    let block = page.split("```").skip(1).step_by(2).find(|block| block.contains(mark)).unwrap();
    block.split_once('\n').unwrap().1.to_owned()
}

/// The first cell of each row of the table with this first heading.
pub(crate) fn first_column(page: &str, heading: &str) -> Vec<String> {
    let page = fs::read_to_string(repository(page)).unwrap();
    let (_, table) = page.split_once(&format!("\n| {heading} |")).unwrap();
    let rows = table.lines().skip(2).map_while(|row| row.strip_prefix('|')?.split('|').next());
    rows.map(|cell| cell.trim().replace('`', "")).collect()
}
