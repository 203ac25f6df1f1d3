//! Escapes control characters in untrusted text, such as a holder's label, before the text reaches a terminal, a log or
//! a file.

/// Text that may have several lines.
pub(crate) fn lines(text: &str) -> String {
    escaped(text, |c| c != '\n', |c| c.escape_default().to_string())
}

/// Text that is one line.
pub(crate) fn line(text: &str) -> String {
    escaped(text, |_| true, |c| c.escape_default().to_string())
}

/// One line of JSON. Its value does not change, because such characters occur only in strings.
pub(crate) fn json(text: &str) -> String {
    escaped(text, |_| true, |c| format!("\\u{:04x}", u32::from(c)))
}

fn escaped(
    text: &str,
    is_unwanted: impl Fn(char) -> bool,
    number: impl Fn(char) -> String,
) -> String {
    // Callers add a line break.
    let mut shown = String::with_capacity(text.len() + 1);
    // Without an early exit, the compiler checks many bytes at once.
    if text.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~')) {
        return shown + text;
    }
    for c in text.chars() {
        match needs_escape(c) && is_unwanted(c) {
            true => shown += &number(c),
            false => shown.push(c),
        }
    }
    shown
}

/// Whether the character controls the terminal, ends a line or changes the text direction. All of these have four hex
/// digits.
fn needs_escape(c: char) -> bool {
    let changes_layout = ['\u{61c}', '\u{200e}', '\u{200f}'].contains(&c)
        || ('\u{2028}'..='\u{202e}').contains(&c)
        || ('\u{2066}'..='\u{2069}').contains(&c);
    c.is_control() || changes_layout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let cases = [
            ("é 🔒 \"a\\b\"", "é 🔒 \"a\\b\""),
            ("\u{1b}[2J", "\\u{1b}[2J"),
            ("a\r\nb\tc", "a\\r\\nb\\tc"),
            ("\u{9b}1m\u{7f}", "\\u{9b}1m\\u{7f}"),
            ("\u{202e}gpj.exe", "\\u{202e}gpj.exe"),
        ];
        for (text, shown) in cases {
            assert_eq!(line(text), shown);
        }
        assert_eq!(lines("a\nb\u{7}"), "a\nb\\u{7}");
    }

    #[test]
    fn json_stays_the_same() {
        let value = serde_json::json!({"label": "\u{1b}\u{9b}\u{7f}\n\u{202e}\u{2028}é"});
        let text = json(&value.to_string());
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
        assert!(text.chars().all(|c| c == 'é' || c.is_ascii_graphic()), "{text}");
    }
}
