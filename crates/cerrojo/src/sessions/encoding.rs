//! Lock names as parts of keys and paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::LockName;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');

/// Percent-encodes all but `[A-Za-z0-9._-]`, so that no name is a prefix of another name's path. `.` and `..` are
/// encoded too, because no path may have them as a part.
pub(crate) fn encode_name(name: &LockName) -> String {
    match name.as_str() {
        dots @ ("." | "..") => dots.replace('.', "%2E"),
        text => utf8_percent_encode(text, ENCODED).to_string(),
    }
}

/// Reverses [`encode_name`]. `None` if the text is not the encoding of a lock name.
pub(crate) fn decode_name(text: &str) -> Option<LockName> {
    let name: LockName = percent_decode_str(text).decode_utf8().ok()?.parse().ok()?;
    (encode_name(&name) == text).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_spelled_one_to_one() {
        let cases = [
            ("nightly-report_2.0", "nightly-report_2.0"),
            ("a/b", "a%2Fb"),
            ("..", "%2E%2E"),
            ("a..", "a.."),
            ("é %2F", "%C3%A9%20%252F"),
        ];
        for (name, spelling) in cases {
            let name: LockName = name.parse().unwrap();
            assert_eq!(encode_name(&name), spelling);
            assert_eq!(decode_name(spelling), Some(name));
        }
    }

    #[test]
    fn another_encoding_is_no_name_of_ours() {
        for text in ["", "a/b", "%2f", "%61", "%", "%FF", "!store", "."] {
            assert_eq!(decode_name(text), None, "{text}");
        }
    }
}
