//! The manual holds together: links resolve, and every page can be found.
#![cfg(test)]

mod page;
#[path = "../../src/tree.rs"]
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use page::{Page, target};

const SOURCE_EXTENSIONS: &[&str] =
    &["rs", "sql", "lua", "toml", "sh", "py", "js", "java", "c", "service", "timer", "yaml"];

type Pages = BTreeMap<String, Page>;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn markdown() -> tree::Texts {
    tree::texts(root(), &["md"]).unwrap()
}

fn parsed(texts: impl IntoIterator<Item = (impl Into<String>, impl AsRef<str>)>) -> Pages {
    texts.into_iter().map(|(file, text)| (file.into(), Page::parse(text.as_ref()))).collect()
}

#[track_caller]
fn assert_none(what: &str, faults: &[String]) {
    assert!(faults.is_empty(), "{what}:\n{}", faults.join("\n"));
}

fn resolves(pages: &Pages, from: &str, link: &str) -> bool {
    target(from, link).is_some_and(|file| match pages.get(&file) {
        Some(page) => link.split_once('#').is_none_or(|(_, anchor)| page.anchors.contains(anchor)),
        None => root().join(file).exists(),
    })
}

fn broken_links(pages: &Pages) -> Vec<String> {
    let links = pages.iter().flat_map(|(file, page)| page.links.iter().map(move |to| (file, to)));
    let broken = links.filter(|(file, link)| !resolves(pages, file, link));
    broken.map(|(file, link)| format!("{file}: {link}")).collect()
}

#[test]
fn every_relative_link_and_anchor_resolves() {
    assert_none("broken links", &broken_links(&parsed(markdown())));
}

#[test]
fn a_broken_link_is_found() {
    let good = "# A\n[1](#a) [2](../b.md#b) [3](../Cargo.toml) [4](/b.md)";
    let bad = "# B\n[1](#a) [2](x/a.md#b) [3](a.md) [4](../b.md)";
    let broken = broken_links(&parsed([("x/a.md", good), ("b.md", bad)]));
    assert_eq!(broken, ["b.md: #a", "b.md: x/a.md#b", "b.md: a.md", "b.md: ../b.md"]);
}

/// The pages to which no chain of links leads from the README. A link to a folder leads to no page.
fn unreachable(pages: &Pages) -> Vec<String> {
    let (mut seen, mut next) = (BTreeSet::new(), vec!["README.md".to_owned()]);
    while let Some(file) = next.pop() {
        if let Some(page) = pages.get(&file).filter(|_| !seen.contains(&file)) {
            next.extend(page.links.iter().filter_map(|link| target(&file, link)));
        }
        seen.insert(file);
    }
    pages.keys().filter(|file| !seen.contains(*file)).cloned().collect()
}

#[test]
fn every_page_can_be_reached_from_the_readme() {
    let mut lost = unreachable(&parsed(markdown()));
    lost.retain(|file| file.starts_with("docs/"));
    assert_none("no links lead from the README to", &lost);
}

#[test]
fn a_page_that_only_links_to_others_is_unreachable() {
    let (to_a, to_b) = ("[a](a.md)", "[b](b.md)");
    let pages = parsed([("README.md", to_a), ("a.md", to_b), ("b.md", to_a), ("c.md", to_a)]);
    assert_eq!(unreachable(&pages), ["c.md"]);
}

/// The pages of the manual that this code names, each with its anchor if it has one.
fn named_pages(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices("docs/").filter_map(|(start, _)| {
        let name =
            code[start..].split(|c: char| !c.is_alphanumeric() && !"/-_.#".contains(c)).next()?;
        name.contains(".md").then(|| name.trim_end_matches('.'))
    })
}

#[test]
fn every_page_that_source_code_names_exists() {
    let (pages, mut faults) = (parsed(markdown()), Vec::new());
    for (file, code) in tree::texts(root(), SOURCE_EXTENSIONS).unwrap() {
        let missing = named_pages(&code).filter(|name| !resolves(&pages, "README.md", name));
        faults.extend(missing.map(|name| format!("{file}: {name}")));
    }
    assert_none("missing pages", &faults);
}

#[test]
fn pages_are_found_in_code() {
    let code =
        "See docs/cli.md. Or `../docs/waiting.md#the-queue`, but not docs/{page}.md or docs/.";
    assert_eq!(Vec::from_iter(named_pages(code)), ["docs/cli.md", "docs/waiting.md#the-queue"]);
}

#[test]
fn no_page_names_an_address_that_cannot_exist() {
    let mut pages = markdown();
    pages.extend(tree::texts(&root().join("deploy"), &["yaml", "yml", "service"]).unwrap());
    pages.retain(|_, text| text.contains("example.invalid"));
    assert_none(
        "a command with example.invalid fails as typed",
        &Vec::from_iter(pages.into_keys()),
    );
}

#[test]
fn the_crate_page_and_the_install_page_explain_every_feature() {
    let read = |file| fs::read_to_string(root().join(file)).unwrap();
    let manifest = read("crates/cerrojo/Cargo.toml");
    let (table, _) = manifest.split_once("[features]\n").unwrap().1.split_once("\n\n").unwrap();
    let features = table.lines().filter_map(|line| Some(line.split_once(" = [")?.0));
    let features = Vec::from_iter(features.filter(|feature| *feature != "default"));
    assert!(features.contains(&"local"));
    for page in ["crates/cerrojo/src/lib.rs", "docs/install.md"] {
        let text = read(page);
        let missing = features.iter().filter(|feature| !text.contains(&format!("| `{feature}` |")));
        assert_none(page, &Vec::from_iter(missing.map(ToString::to_string)));
    }
}

/// The commands that a Redis ACL rule allows. The rule stands between `start` and `end`.
fn redis_rights<'a>(text: &'a str, start: &str, end: &str) -> Option<Vec<&'a str>> {
    let (rule, _) = text.split_once(start)?.1.split_once(end)?;
    Some(rule.split([' ', '\n', '"']).filter_map(|word| word.strip_prefix('+')).collect())
}

#[test]
fn the_manual_lists_the_redis_rights_that_the_suite_runs_with() {
    let suite =
        fs::read_to_string(root().join("crates/cerrojo-tests/tests/redis/suite.rs")).unwrap();
    let tested = redis_rights(&suite, "const RIGHTS", ";").unwrap();
    let pages = markdown();
    let of_redis = pages.iter().filter(|(file, _)| file.ends_with("/redis.md"));
    let listed = of_redis.filter_map(|(_, text)| redis_rights(text, "\nuser locker ", "```"));
    assert_eq!(Vec::from_iter(listed), [tested]);
}
