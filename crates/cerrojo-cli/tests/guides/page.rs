//! Hands the blocks and tables of a page to its tests, and finds blocks without a test.

use std::{
    any::type_name_of_val,
    fs,
    path::{Path, PathBuf},
};

use cerrojo_testbed::need;
use libtest_mimic::Trial;

pub(crate) struct Page {
    path: PathBuf,
    is_ignored: bool,
    skips_rust: bool,
    marks: Vec<&'static str>,
    tests: Vec<Trial>,
}

impl Page {
    pub(crate) fn new(path: &str, programs: &[&str]) -> Self {
        let is_ignored = programs.iter().any(|program| need(program).is_ignored());
        Self {
            path: repository(path),
            is_ignored,
            skips_rust: false,
            marks: Vec::new(),
            tests: Vec::new(),
        }
    }

    /// The page's Rust is compiled as doctests, and needs no test.
    pub(crate) fn with_rust_in_doctests(self) -> Self {
        Self { skips_rust: true, ..self }
    }

    /// Accepts the block with this mark, which another test program runs.
    pub(crate) fn tested_elsewhere(mut self, mark: &'static str) -> Self {
        self.marks.push(mark);
        self
    }

    /// Adds a test that gets one block for each mark. A mark is a text that only this block contains.
    pub(crate) fn test<const N: usize>(
        mut self,
        marks: [&'static str; N],
        proof: impl FnOnce([&str; N]) + Send + 'static,
    ) -> Self {
        let path = self.path.clone();
        let name = type_name_of_val(&proof).trim_start_matches("guides::");
        let test = Trial::test(name, move || {
            let text = fs::read_to_string(path)?;
            proof(marks.map(|mark| block(&text, mark)));
            Ok(())
        });
        self.marks.extend(marks);
        self.tests.push(test.with_ignored_flag(self.is_ignored));
        self
    }
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap()
}

/// The rows of the table whose first heading is `heading`.
pub(crate) fn table<const N: usize>(path: &str, heading: &str) -> Vec<[String; N]> {
    let text = read(path);
    let (_, rest) = text.split_once(&format!("\n| {heading} |")).unwrap();
    let lines = rest.lines().skip(2).take_while(|line| line.starts_with('|'));
    let cells = |line: &str| -> Vec<_> {
        line.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect()
    };
    let rows: Vec<_> = lines.map(|line| cells(line).try_into().unwrap()).collect();
    assert!(!rows.is_empty());
    rows
}

pub(crate) fn tests(pages: Vec<Page>) -> Vec<Trial> {
    let marked: Vec<_> =
        pages.iter().map(|page| (page.path.clone(), page.marks.clone(), page.skips_rust)).collect();
    let complete = Trial::test("every_block_has_a_test", move || {
        for guide in fs::read_dir(repository("docs/guides"))? {
            let guide = guide?.path();
            assert!(marked.iter().any(|(path, ..)| *path == guide), "{guide:?} has no tests");
        }
        marked
            .iter()
            .for_each(|(path, marks, skips_rust)| assert_all_marked(path, marks, *skips_rust));
        Ok(())
    });
    pages.into_iter().flat_map(|page| page.tests).chain([complete]).collect()
}

fn assert_all_marked(path: &Path, marks: &[&str], skips_rust: bool) {
    let text = fs::read_to_string(path).unwrap();
    let run: Vec<_> = marks.iter().map(|mark| block(&text, mark)).collect();
    for block in blocks(&text) {
        let is_skipped = skips_rust && text.contains(&format!("```rust\n{block}"));
        assert!(
            is_skipped || run.contains(&block),
            "no test runs this block of {path:?}:\n{block}"
        );
    }
}

fn blocks(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap().1)
}

pub(crate) fn block<'a>(text: &'a str, mark: &str) -> &'a str {
    let found: Vec<_> = blocks(text).filter(|block| block.contains(mark)).collect();
    assert_eq!(found.len(), 1, "exactly one block must contain `{mark}`");
    found[0]
}
