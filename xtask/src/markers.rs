//! Finds the comments `// Proves: PROMISE, ...` and the test below each of them.

use std::collections::BTreeSet;

use crate::tree::Texts;

const MARKER: &str = "// Proves:";

/// One marker comment.
pub(crate) struct Marker<'a> {
    pub(crate) file: &'a str,
    pub(crate) line: usize,
    pub(crate) promises: Vec<&'a str>,
    /// The name of the test below it, if there is a test.
    pub(crate) test: Option<&'a str>,
}

/// All markers, in the order of files and lines.
pub(crate) fn find(sources: &Texts) -> Vec<Marker<'_>> {
    let test_code = sources.iter().filter(|(file, _)| has_tests(file));
    let called: BTreeSet<_> = test_code.flat_map(|(_, text)| calls(text)).collect();
    let mut markers = Vec::new();
    for (file, text) in sources {
        let mut lines = text.lines().map(str::trim).zip(1..);
        while let Some((text, line)) = lines.next() {
            let Some(promises) = text.strip_prefix(MARKER) else { continue };
            let promises = promises.split(',').map(str::trim).collect();
            // A test has no attribute. Its name is a sentence, and only its harness calls it.
            let is_test = |name| has_tests(file) && is_sentence(name) && !called.contains(name);
            let test = match item(lines.clone().map(|(text, _)| text)) {
                Some(Item::Test(name)) => Some(name),
                Some(Item::Function(name)) if is_test(name) => Some(name),
                Some(Item::Text(name)) if has_tests(file) && is_sentence(name) => Some(name),
                _ => None,
            };
            markers.push(Marker { file, line, promises, test });
        }
    }
    markers
}

/// The code below a marker, with its name.
enum Item<'a> {
    /// A function with a test attribute, or a doctest that must not compile.
    Test(&'a str),
    Function(&'a str),
    /// A string literal, as in `test("name", function)`.
    Text(&'a str),
}

fn item<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<Item<'a>> {
    let mut is_test = false;
    let mut line = lines.next()?;
    while line.starts_with("#[") {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        line = lines.next()?;
    }
    if line.starts_with("//") {
        let doctest = line.strip_prefix("/// ```")?;
        return doctest.starts_with("compile_fail").then_some(Item::Test(doctest));
    }
    if let Some((_, signature)) = line.split_once("fn ") {
        let name = signature.split(['(', '<']).next()?;
        return Some(if is_test { Item::Test(name) } else { Item::Function(name) });
    }
    if line.ends_with('(') && !line.contains('"') {
        line = lines.next()?;
    }
    line.split('"').nth(1).map(Item::Text)
}

fn has_tests(file: &str) -> bool {
    ["/tests/", "/cerrojo-tests/", "/conformance/cases/", "/cerrojo-fence-suite/src/cases.rs"]
        .iter()
        .any(|part| file.contains(part))
}

/// Three words or more in snake case. `{}` is a word of a name that `format!` makes.
fn is_sentence(name: &str) -> bool {
    name.split('_').count() >= 3 && name.chars().all(|c| is_in_name(c) || "{}".contains(c))
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The names of the functions that this code calls.
fn calls(text: &str) -> impl Iterator<Item = &str> {
    text.split('(').filter_map(|code| {
        let before = code.trim_end_matches(is_in_name);
        code.strip_prefix(before).filter(|_| !before.ends_with("fn "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TESTS: &str = "crates/a/tests/b.rs";
    const LIBRARY: &str = "crates/a/src/b.rs";

    fn test_below_marker(file: &str, code: &str) -> Option<String> {
        let sources = Texts::from([(file.into(), format!("{MARKER} one\n{code}"))]);
        find(&sources)[0].test.map(str::to_owned)
    }

    #[test]
    fn each_form_of_a_test_is_found() {
        for (file, code, name) in [
            (LIBRARY, "#[test]\n#[cfg(unix)]\nfn works() {}", "works"),
            (LIBRARY, "#[tokio::test(start_paused = true)]\nasync fn works() {}", "works"),
            (LIBRARY, "/// ```compile_fail,E0423", "compile_fail,E0423"),
            (TESTS, "pub(super) async fn all_is_well<H>(site: H) {}", "all_is_well"),
            (TESTS, "test(\"all_is_well\", well),", "all_is_well"),
            (TESTS, "test(\n\"all_is_well\",\nwell,\n),", "all_is_well"),
            (TESTS, "let name = format!(\"{}_is_well\", peer);", "{}_is_well"),
        ] {
            assert_eq!(test_below_marker(file, code).as_deref(), Some(name), "{code}");
        }
    }

    #[test]
    fn other_code_is_no_test() {
        for (file, code) in [
            (LIBRARY, "fn all_is_well() {}"),
            (LIBRARY, "let key = \"all_is_well\";"),
            (TESTS, "fn start() {}"),
            (TESTS, "fn start_a_server() {}\nfn main() { start_a_server(); }"),
            (TESTS, "// test(\"all_is_well\", well),"),
            (TESTS, "say(\"all is well\");"),
            (TESTS, "\n#[test]\nfn works() {}"),
            (TESTS, ""),
        ] {
            assert_eq!(test_below_marker(file, code), None, "{code}");
        }
    }
}
