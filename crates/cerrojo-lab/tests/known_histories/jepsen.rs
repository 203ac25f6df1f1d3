//! Reads the two forms in which Jepsen writes a history.

use std::iter;

/// One event. Keywords keep their colon.
#[derive(Debug, Default)]
pub(crate) struct Entry<'a> {
    pub(crate) process: &'a str,
    /// `:invoke`, `:ok`, `:fail` or `:info`.
    pub(crate) kind: &'a str,
    pub(crate) function: &'a str,
    pub(crate) key: Option<&'a str>,
    /// One value, or the old and the new one of a compare-and-set.
    pub(crate) values: Vec<&'a str>,
}

/// Lines such as `INFO jepsen.util - 2 :ok :cas [3 0]`.
pub(crate) fn read_log(text: &str) -> Result<Vec<Entry<'_>>, String> {
    let entry = |line| match tokens(line).collect::<Vec<_>>().as_slice() {
        ["INFO", _, "-", process, kind, function, value @ ..] => {
            Ok(Entry { process, kind, function, key: None, values: atoms(value) })
        }
        _ => Err(format!("not a line of a Jepsen log: {line}")),
    };
    text.lines().filter(|line| !line.is_empty()).map(entry).collect()
}

/// Maps such as `{:process 2, :type :ok, :f :cas, :value [3 0]}`, in a list or one after the other.
pub(crate) fn read_edn(text: &str) -> Result<Vec<Entry<'_>>, String> {
    let (mut tokens, mut entries) = (tokens(text), Vec::new());
    while tokens.any(|token| token == "{") {
        entries.push(map(&mut tokens)?);
    }
    Ok(entries)
}

fn map<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Result<Entry<'a>, String> {
    let mut entry = Entry::default();
    loop {
        let key = tokens.next().ok_or("the file ends inside a map")?;
        if key == "}" {
            return Ok(entry);
        }
        match (key, form(tokens).as_slice()) {
            (":process", [process]) => entry.process = process,
            (":type", [kind]) => entry.kind = kind,
            (":f", [function]) => entry.function = function,
            (":key", [key]) => entry.key = Some(key),
            (":value", value) => entry.values = atoms(value),
            _ => {}
        }
    }
}

/// The next token, or the next bracket with all that it encloses.
fn form<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let (mut form, mut depth) = (Vec::new(), 0);
    for token in tokens {
        form.push(token);
        match token {
            "[" | "(" | "{" => depth += 1,
            "]" | ")" | "}" => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    form
}

fn atoms<'a>(form: &[&'a str]) -> Vec<&'a str> {
    let atoms = form.iter().filter(|token| !matches!(**token, "[" | "]"));
    atoms.map(|atom| atom.trim_matches('"')).collect()
}

/// Brackets, strings and words. In EDN a comma is a space, and `;` starts a comment.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    let is_space = |c: char| c == ',' || c.is_ascii_whitespace();
    let is_bracket = |c: char| matches!(c, '[' | ']' | '(' | ')' | '{' | '}');
    let all = iter::from_fn(move || {
        rest = rest.trim_start_matches(is_space);
        let length = match rest.chars().next()? {
            ';' => rest.find('\n'),
            '"' => string_length(rest),
            first if is_bracket(first) => Some(1),
            _ => rest.find(|c| is_space(c) || is_bracket(c)),
        };
        let token;
        (token, rest) = rest.split_at(length.unwrap_or(rest.len()));
        Some(token)
    });
    all.filter(|token| !token.starts_with(';'))
}

fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = true;
    let is_end = |byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    };
    text.bytes().position(is_end).map(|end| end + 1)
}
