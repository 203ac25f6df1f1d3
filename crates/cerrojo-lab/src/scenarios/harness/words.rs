//! Lists and lengths of time, as sentences and calls need them.

use std::time::Duration;

/// `a, b and c`, with `last` in the place of `and`.
pub(crate) fn listed(words: impl IntoIterator<Item = impl ToString>, last: &str) -> String {
    let words: Vec<_> = words.into_iter().map(|word| word.to_string()).collect();
    match words.as_slice() {
        [first @ .., end] if !first.is_empty() => format!("{} {last} {end}", first.join(", ")),
        _ => words.concat(),
    }
}

/// `1.5 s`, to a hundredth at most.
pub(crate) fn seconds(length: Duration) -> String {
    format!("{} s", (length.as_secs_f64() * 100.0).round() / 100.0)
}

pub(crate) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn nanos(length: Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}
