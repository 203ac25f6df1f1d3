//! `cargo xtask proofs`: writes the index of proofs from the promises and the markers on the tests.

use crate::{
    files,
    markers::{self, Marker},
    process::{Outcome, root},
    tree::{self, Texts},
};

const GUARANTEES: &str = "docs/guarantees.md";
const INDEX: &str = "PROOFS.md";

const INTRODUCTION: &str = "\
# Index of proofs

The tests of each promise in [guarantees.md](docs/guarantees.md). Their names and comments state the finer promises.

Conformance cases run on every store that has the capabilities they need. The suite prints the cases that it skips.
The tests in `src/consensus/` run on etcd and ZooKeeper, and those in `src/queue/` on PostgreSQL and Redis.
In a name, `{}` stands for another lock library.

This page is generated. To add a proof, put `// Proves: PROMISE, ...` directly above the test, and run
`cargo xtask proofs`. `PROMISE` is a heading of this page. If a string names the test, put the comment above that line.
";

/// A `###` section of the guarantees. Its link to the index gives its name.
struct Promise<'a> {
    name: &'a str,
    title: &'a str,
}

pub(crate) fn run(args: &[String]) -> Outcome {
    if !args.is_empty() {
        return Err("this command takes no arguments".into());
    }
    files::write(&root().join(INDEX), &current_index()?)
}

fn current_index() -> Result<String, String> {
    let sources = tree::texts(&root(), &["rs"]).map_err(|e| format!("reading the sources: {e}"))?;
    index(&read(GUARANTEES)?, &sources)
}

fn read(page: &str) -> Result<String, String> {
    files::read(&root().join(page))
}

fn index(guarantees: &str, sources: &Texts) -> Result<String, String> {
    let (promises, markers) = (promises(guarantees)?, markers::find(sources));
    markers.iter().try_for_each(|marker| check(marker, &promises))?;
    let sections = promises.iter().map(|promise| section(promise, &markers));
    Ok(INTRODUCTION.to_owned() + &sections.collect::<Result<String, _>>()?)
}

fn promises(guarantees: &str) -> Result<Vec<Promise<'_>>, String> {
    let mut promises = Vec::<Promise<'_>>::new();
    for section in guarantees.split("\n### ").skip(1) {
        let title = section.lines().next().unwrap_or_default();
        let link = section.split_once("(../PROOFS.md#").and_then(|(_, link)| link.split_once(')'));
        let (name, _) =
            link.ok_or(format!("{GUARANTEES}: \"{title}\" has no link to its proofs"))?;
        if promises.iter().any(|promise| promise.name == name) {
            return Err(format!("{GUARANTEES}: two promises have the name `{name}`"));
        }
        promises.push(Promise { name, title });
    }
    Ok(promises)
}

fn check(marker: &Marker<'_>, promises: &[Promise<'_>]) -> Outcome {
    let Marker { file, line, .. } = marker;
    if marker.test.is_none() {
        return Err(format!("{file}:{line}: the marker is not directly above a test"));
    }
    match marker.promises.iter().find(|name| promises.iter().all(|known| known.name != **name)) {
        Some(name) => Err(format!("{file}:{line}: {GUARANTEES} has no promise `{name}`")),
        None => Ok(()),
    }
}

fn section(
    Promise { name, title }: &Promise<'_>,
    markers: &[Marker<'_>],
) -> Result<String, String> {
    let proofs: Vec<_> = markers.iter().filter(|marker| marker.promises.contains(name)).collect();
    if proofs.is_empty() {
        return Err(format!("the promise `{name}` has no proof"));
    }
    let files: String = proofs.chunk_by(|a, b| a.file == b.file).filter_map(entry).collect();
    Ok(format!("\n## {name}\n\nPromise {title}.\n\n{files}"))
}

/// The list item for the proofs in one file.
fn entry(proofs: &[&Marker<'_>]) -> Option<String> {
    let file = proofs.first()?.file;
    let tests = proofs.iter().filter_map(|proof| proof.test).map(|test| format!("  `{test}`"));
    let tests = tests.collect::<Vec<_>>().join(",\n");
    Some(format!("* [{}]({file}):\n{tests}\n", file.trim_start_matches("crates/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        "\n### 1. Safe\n[Proofs](../PROOFS.md#safe)\n### 2. Fair\n[Proofs](../PROOFS.md#fair)";
    const TEST: &str = "#[test]\nfn works() {}";

    fn index_of(page: &str, names: &str, code: &str) -> Result<String, String> {
        index(page, &Texts::from([("crates/a.rs".into(), format!("// Proves: {names}\n{code}"))]))
    }

    #[test]
    fn the_index_of_proofs_is_up_to_date() {
        let is_current = read(INDEX).unwrap() == current_index().unwrap();
        assert!(is_current, "{INDEX} is out of date: run `cargo xtask proofs`");
    }

    #[test]
    fn a_test_is_listed_under_each_of_its_promises() {
        let entry = "* [a.rs](crates/a.rs):\n  `works`\n";
        let safe = format!("\n## safe\n\nPromise 1. Safe.\n\n{entry}");
        let fair = format!("\n## fair\n\nPromise 2. Fair.\n\n{entry}");
        assert_eq!(index_of(PAGE, "fair, safe", TEST), Ok(format!("{INTRODUCTION}{safe}{fair}")));
    }

    #[test]
    fn promises_and_markers_that_do_not_match_are_refused() {
        for (page, names, code, why) in [
            (PAGE, "safe", TEST, "`fair` has no proof"),
            (PAGE, "safe, fair, fast", TEST, "has no promise `fast`"),
            (PAGE, "", TEST, "has no promise ``"),
            (PAGE, "safe, fair", "struct A;", "a.rs:1: the marker is not directly above a test"),
            ("\n### 1. Safe\n", "safe", TEST, "\"1. Safe\" has no link"),
            (&PAGE.repeat(2), "safe, fair", TEST, "two promises have the name `safe`"),
        ] {
            let error = index_of(page, names, code).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
