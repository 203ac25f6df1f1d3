//! Untrusted text: made harmless, shortened and measured.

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

/// What XML forbids, what turns the direction of the text around it, and what has no width.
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
}
