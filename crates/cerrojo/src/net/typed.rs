//! Finds unintended text in a URL or path: line ends, byte-order marks, spaces, unexpanded variables.

/// Refuses text that looks like another store's name but differs from it. The message does not repeat the text, which
/// may hold a password.
pub(crate) fn plain(text: &str) -> Result<(), String> {
    let is_unseen = |c: &char| c.is_control() || is_invisible(*c);
    let why = match text.chars().find(is_unseen) {
        Some('\r' | '\n') => {
            "it contains a line break, perhaps from a Windows file or the end of a file"
        }
        Some('\u{feff}') => "it contains a byte-order mark",
        Some(_) => "it contains an invisible character",
        None if text.trim() != text => "it starts or ends with a space",
        None if text.starts_with(QUOTES) => "it starts with a quote",
        None => return Ok(()),
    };
    Err(format!("{why}: remove that character"))
}

/// Whether there is a `$NAME` or `${NAME}` in a text that no shell has replaced.
pub(crate) fn is_for_a_shell(text: &str) -> bool {
    let is_name =
        |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{".contains(c));
    text.split('$').skip(1).any(is_name)
}

/// Quotes that come with pasted text.
pub(crate) const QUOTES: [char; 7] =
    ['"', '\'', '`', '\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];

/// Byte-order marks, marks of text direction, soft hyphens and zero-width characters.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{feff}' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2064}')
}
