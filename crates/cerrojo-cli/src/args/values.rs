//! Parsers for the values that several commands take: durations, TTLs and paths.

use std::{path::PathBuf, time::Duration};

use cerrojo::Ttl;
use clap::builder::{PathBufValueParser, TypedValueParser};

pub(super) fn ttl(text: &str) -> Result<Ttl, String> {
    duration(text)?.try_into().map_err(|invalid: cerrojo::InvalidTtl| invalid.to_string())
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    cerrojo::parse_duration(text).map_err(|invalid| invalid.to_string())
}

/// Refuses a path that ends in CR or LF. A script with Windows line ends would otherwise name another file, with
/// another fence.
pub(super) fn file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path: PathBuf| {
        match path.as_os_str().as_encoded_bytes().last() {
            Some(b'\r' | b'\n') => {
                Err("the path ends with a line break: check the script for Windows line endings")
            }
            _ => Ok(path),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_by_rule() {
        let good = [
            ("500ms", 500),
            ("10s", 10_000),
            ("5m", 300_000),
            ("2h", 7_200_000),
            ("1d", 86_400_000),
            ("7", 7_000),
            ("0", 0),
        ];
        for (text, millis) in good {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "s",
            "-1",
            "+1",
            "1.5s",
            "1 s",
            "1w",
            "ms",
            "5mm",
            "99999999999999999999",
            "18446744073709551615h",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_ttl_keeps_to_its_bounds() {
        assert!(ttl("9ms").is_err());
        assert!(ttl("25h").is_err());
        assert_eq!(ttl("10ms"), Ok(Ttl::MIN));
    }
}
