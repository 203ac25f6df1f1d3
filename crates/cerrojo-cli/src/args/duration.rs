//! Parses durations and TTLs.

use std::time::Duration;

use cerrojo::Ttl;

pub(super) fn ttl(text: &str) -> Result<Ttl, String> {
    duration(text)?.try_into().map_err(|invalid: cerrojo::InvalidTtl| invalid.to_string())
}

/// Units from the longest suffix: `ms` before `s`.
const UNITS_MS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("", 1_000)];

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let read = |(suffix, unit_ms): &(&str, u64)| {
        let digits = text.strip_suffix(suffix)?;
        let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        plain.then(|| digits.parse::<u64>().ok()?.checked_mul(*unit_ms)).flatten()
    };
    let millis = UNITS_MS.iter().find_map(read);
    millis.map(Duration::from_millis).ok_or_else(|| {
        "a duration is a whole number with ms, s, m or h, or plain seconds: 500ms, 10s, 5m, 2h, 30".to_owned()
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
            "1d",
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
