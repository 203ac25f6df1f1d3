//! The TTLs of cases, and the scale of time that they set.

use std::time::Duration;

use super::words::seconds;

/// For a lease that must end.
pub(crate) const SHORT_TTL: Duration = Duration::from_secs(1);

/// For a lease that must last. It is the library's default, and the longest that `--ttl` takes.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(30);

pub(super) fn scale(ttl: Duration) -> String {
    let (short, long) = (seconds(ttl), seconds(LONG_TTL));
    if ttl == LONG_TTL {
        return format!("Times are not scaled: the TTL is {long}.");
    }
    format!(
        "Times are scaled down: the TTL of {short} stands for {long}. A lease that need not end may be longer."
    )
}
