//! Text for reports: untrusted text is escaped, shortened and measured, and times, tokens and calls are put into words.

use std::collections::BTreeSet;

use cerrojo::Share;

use crate::history::{Call, Nanos, Op, Outcome};

/// No text is shown with more characters than this.
const CHARS_MAX: usize = 1000;

/// Text for an element or a quoted attribute, in HTML and in SVG.
pub(super) fn escape(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    let replace = |text: String, (sign, entity)| text.replace::<char>(sign, entity);
    entities.into_iter().fold(clip(text, CHARS_MAX), replace)
}

/// At most `chars_max` characters, with hidden ones spelled out.
pub(super) fn clip(text: &str, chars_max: usize) -> String {
    let spelled: String = text.chars().take(chars_max + 1).map(spell).collect();
    if spelled.chars().count() <= chars_max {
        return spelled;
    }
    spelled.chars().take(chars_max.saturating_sub(1)).chain(['…']).collect()
}

fn spell(sign: char) -> String {
    if is_hidden(sign) { sign.escape_default().to_string() } else { sign.to_string() }
}

/// What XML forbids, what changes the direction of the text around it, and what has no width.
fn is_hidden(sign: char) -> bool {
    sign.is_control()
        || matches!(sign, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(sign, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(sign, '\u{fff9}'..='\u{fffb}' | '\u{fffe}' | '\u{ffff}')
}

/// The width in pixels at the picture's size of 12 px, in the widest of the usual fonts.
pub(super) fn width(text: &str) -> i32 {
    (text.chars().map(tenths).sum::<i32>() + 9) / 10
}

/// As [`width`], for bold text.
pub(super) fn bold_width(text: &str) -> i32 {
    width(text) * 7 / 6
}

/// Whether [`width`] is more than a guess.
pub(super) fn is_measured(text: &str) -> bool {
    text.chars().all(|sign| sign.is_ascii() || sign == '…')
}

fn tenths(sign: char) -> i32 {
    match sign {
        'i' | 'j' | 'l' | 'I' | 'J' | '\'' => 36,
        ' ' | '.' | ',' | ':' | ';' | '/' | '\\' | '|' => 41,
        'f' | 'r' | 't' | '-' | '(' | ')' | '[' | ']' | '!' => 50,
        'c' | 's' | 'z' | '"' | '?' | '_' => 66,
        'm' | 'M' | 'W' | '@' | '%' => 120,
        'w' | '#' | '+' | '<' | '=' | '>' | '^' | '~' => 101,
        'A'..='Z' | '&' => 95,
        ..='\u{52f}' => 77,
        _ => 120,
    }
}

/// Lines of at most `room` pixels. A word that is longer than a line is broken.
pub(super) fn wrap(text: &str, room: i32) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for sign in text.chars() {
        line.push(sign);
        if width(&line) > room {
            let at = line.rfind(' ').unwrap_or(line.len() - sign.len_utf8());
            let rest = line.split_off(at).trim_start().to_owned();
            lines.push(std::mem::replace(&mut line, rest));
        }
    }
    lines.extend(Some(line).filter(|line| !line.is_empty()));
    lines
}

const SECOND: Nanos = 1_000_000_000;
const LISTED_MAX: usize = 8;

/// Writes times as seconds since the origin of a history.
#[derive(Clone, Copy)]
pub(super) struct Times {
    origin_ns: Nanos,
    decimals: u32,
}

impl Times {
    /// Milliseconds, or finer if `span_ns` has fewer than a hundred of them.
    pub(super) fn new(origin_ns: Nanos, span_ns: Nanos) -> Self {
        let decimals = span_ns.checked_ilog10().map_or(3, |log| 11_u32.saturating_sub(log));
        Self { origin_ns, decimals: decimals.clamp(3, 9) }
    }

    pub(super) fn at(self, at_ns: Nanos) -> String {
        let since = at_ns.saturating_sub(self.origin_ns);
        let fraction = since % SECOND / 10_u64.pow(9 - self.decimals);
        format!("{}.{fraction:0digits$} s", since / SECOND, digits = self.decimals as usize)
    }

    pub(super) fn span(self, at_ns: Nanos, until_ns: Nanos) -> String {
        match (self.at(at_ns), self.at(until_ns)) {
            (from, until) if from == until => from,
            (from, _) if until_ns == Nanos::MAX => format!("from {from}"),
            (from, until) => format!("{from} to {until}"),
        }
    }
}

/// Shortens long tokens to their last digits.
#[derive(Clone, Copy)]
pub(super) struct Tokens {
    digits: Option<u32>,
}

impl Tokens {
    /// Drops only digits that all tokens share, so that their order and their jumps stay visible.
    pub(super) fn new(tokens: &BTreeSet<u64>) -> Self {
        let (Some(least), Some(greatest)) = (tokens.first(), tokens.last()) else {
            return Self { digits: None };
        };
        let length = greatest.checked_ilog10().unwrap_or(0) + 1;
        let differ_only_in =
            |digits: &u32| least / 10_u64.pow(*digits) == greatest / 10_u64.pow(*digits);
        Self { digits: (4..length.saturating_sub(2)).find(differ_only_in) }
    }

    pub(super) fn are_shortened(self) -> bool {
        self.digits.is_some()
    }

    pub(super) fn label(self, token: u64) -> String {
        match self.digits.map(|digits| (digits as usize, 10_u64.pow(digits))) {
            Some((digits, modulus)) if token >= modulus => {
                format!("token …{:0digits$}", token % modulus)
            }
            _ => format!("token {token}"),
        }
    }
}

pub(super) fn verb(op: Op) -> String {
    match op {
        Op::Abandon => "clean up".to_owned(),
        op => op.to_string().replace('_', " "),
    }
}

/// The share in words. `None` for an exclusive hold.
pub(super) fn share(share: Share) -> Option<String> {
    match share {
        Share::Exclusive => None,
        Share::Permits(permits) => Some(format!("{} of {}", permits.taken(), permits.total())),
        other => Some(other.to_string()),
    }
}

pub(super) fn outcome(call: &Call) -> &'static str {
    match (call.outcome(), call.ask.op) {
        (Outcome::Ok, Op::Acquire) => "granted",
        (Outcome::Ok, Op::Renew | Op::Resume) => "renewed",
        (Outcome::Ok, Op::Release) => "released",
        (Outcome::Ok, op) if op.is_access() => "admitted",
        (Outcome::Ok, _) => "done",
        (Outcome::Refused, _) => "refused",
        (Outcome::Conflict, _) => "conflict",
        (Outcome::Unknown, _) if call.answer.is_none() => "no answer",
        (Outcome::Unknown, _) => "unknown",
    }
}

pub(super) fn is_refused(call: &Call) -> bool {
    matches!(call.outcome(), Outcome::Refused | Outcome::Conflict)
}

/// `1 call`, `12,000 calls`.
pub(super) fn count(number: usize, one: &str, many: &str) -> String {
    format!("{} {}", grouped(number), if number == 1 { one } else { many })
}

fn grouped(number: usize) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

/// The first few, and how many more there are.
pub(super) fn listed(mut all: impl Iterator<Item = String>) -> String {
    let first = all.by_ref().take(LISTED_MAX).collect::<Vec<_>>().join(", ");
    match all.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_hidden_characters_become_text() {
        assert_eq!(escape("<a b='&'>\""), "&lt;a b=&#39;&amp;&#39;&gt;&quot;");
        assert_eq!(escape("a\0\n\u{202e}\u{ffff}é"), r"a\u{0}\n\u{202e}\u{ffff}é");
    }

    #[test]
    fn a_long_text_ends_in_an_ellipsis() {
        assert_eq!((clip("añejo", 5), clip("añejos", 5)), ("añejo".into(), "añej…".into()));
    }

    #[test]
    fn lines_break_at_spaces_and_inside_long_words() {
        assert_eq!(wrap("one and one", 60), ["one and", "one"]);
        assert_eq!(wrap("0123456789", 40), ["01234", "56789"]);
    }

    fn labels(tokens: &[u64]) -> Vec<String> {
        let short = Tokens::new(&tokens.iter().copied().collect());
        tokens.iter().map(|token| short.label(*token).replace("token ", "")).collect()
    }

    #[test]
    fn shortened_tokens_keep_all_digits_that_differ() {
        assert_eq!(labels(&[33, 123_456]), ["33", "123456"]);
        assert_eq!(labels(&[7_000_000_033, 7_000_000_034]), ["…0033", "…0034"]);
        assert_eq!(labels(&[7_000_009_999, 7_000_010_000]), ["…09999", "…10000"]);
        assert_eq!(labels(&[7_000_000_033, 8_000_000_034]), ["7000000033", "8000000034"]);
        assert_eq!(labels(&[u64::MAX]), ["…1615"]);
    }

    #[test]
    fn a_short_span_gets_more_decimals() {
        let at = |span_ns| Times::new(SECOND, span_ns).at(2_234_567_891);
        assert_eq!([at(0), at(SECOND), at(SECOND / 50)], ["1.234 s", "1.234 s", "1.2345 s"]);
        assert_eq!(at(5), "1.234567891 s");
    }
}
