//! Durations as people type them.

use std::time::Duration;

use crate::{Error, ErrorKind, Result};

/// Units from the longest suffix: `ms` before `s`.
const UNITS_MS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("", 1_000)];

/// Reads a duration as the command line and the server take it: `500ms`, `10s`, `5m`, `2h`, `7d`, or plain seconds.
///
/// ```
/// assert_eq!(cerrojo::parse_duration("5m")?.as_secs(), 300);
/// # Ok::<(), cerrojo::Error>(())
/// ```
///
/// # Errors
///
/// [`ErrorKind::Invalid`] for any other text.
pub fn parse_duration(text: &str) -> Result<Duration> {
    let read = |(suffix, unit_ms): &(&str, u64)| {
        let digits = text.strip_suffix(suffix)?;
        let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        plain.then(|| digits.parse::<u64>().ok()?.checked_mul(*unit_ms)).flatten()
    };
    let message = "a duration is a whole number with ms, s, m, h or d, or plain seconds: 500ms, 10s, 5m, 2h, 30";
    let millis = UNITS_MS.iter().find_map(read);
    millis.map(Duration::from_millis).ok_or_else(|| Error::new(ErrorKind::Invalid, message))
}
