//! Every dependency has a license that deny.toml allows. `cargo deny check licenses` says the same, but takes minutes to install.

use std::fs;

use crate::process::{Outcome, cargo, output, root};

pub(crate) fn are_allowed() -> Outcome {
    let rules = fs::read_to_string(root().join("deny.toml")).map_err(|error| error.to_string())?;
    let allowed = allowed_by(&rules);
    let words = "tree --workspace --all-features --target all --prefix none --format {p}|{l}";
    let packages = output(&mut cargo(words))?;
    let refused = packages.lines().filter(|line| {
        let license = line.split('|').nth(1).unwrap_or_default();
        !is_allowed(license.trim_end_matches(" (*)"), &allowed)
    });
    let refused: std::collections::BTreeSet<_> = refused.filter(|line| !line.is_empty()).collect();
    match refused.is_empty() {
        true => Ok(()),
        false => Err(format!("deny.toml does not allow the license of {refused:?}")),
    }
}

/// The quoted names in the list `allow`.
fn allowed_by(rules: &str) -> Vec<&str> {
    let list = rules.split_once("allow = [").and_then(|(_, rest)| rest.split_once(']'));
    list.map(|(list, _)| list.split('"').skip(1).step_by(2).collect()).unwrap_or_default()
}

/// An SPDX expression; some write a slash for OR.
fn is_allowed(expression: &str, allowed: &[&str]) -> bool {
    let expression = expression.trim();
    if let Some((first, rest)) = split(expression, " OR ").or_else(|| split(expression, "/")) {
        return is_allowed(first, allowed) || is_allowed(rest, allowed);
    }
    if let Some((first, rest)) = split(expression, " AND ") {
        return is_allowed(first, allowed) && is_allowed(rest, allowed);
    }
    let inner = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    inner.map_or(allowed.contains(&expression), |inner| is_allowed(inner, allowed))
}

/// Splits at the first occurrence of the word outside parentheses.
fn split<'a>(expression: &'a str, word: &str) -> Option<(&'a str, &'a str)> {
    let is_outside = |at: usize| {
        let before = expression.get(..at).unwrap_or_default();
        before.matches('(').count() == before.matches(')').count()
    };
    let at = expression.match_indices(word).map(|(at, _)| at).find(|at| is_outside(*at))?;
    Some((expression.get(..at)?, expression.get(at + word.len()..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_are_read_as_spdx_has_them() {
        let allowed = allowed_by("[licenses]\nallow = [\n  \"MIT\",\n  \"Unicode-3.0\",\n]\n");
        assert_eq!(allowed, ["MIT", "Unicode-3.0"]);
        for good in ["MIT", "GPL-3.0 OR MIT", "GPL-3.0/MIT", "(MIT OR GPL-3.0) AND Unicode-3.0"] {
            assert!(is_allowed(good, &allowed), "{good}");
        }
        for bad in ["", "GPL-3.0", "MIT AND GPL-3.0", "(MIT OR Apache-2.0) AND GPL-3.0"] {
            assert!(!is_allowed(bad, &allowed), "{bad}");
        }
    }
}
