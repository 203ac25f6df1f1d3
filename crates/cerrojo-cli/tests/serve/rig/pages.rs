//! The code blocks and tables of the manual.

use std::{
    fs,
    path::{Path, PathBuf},
};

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
