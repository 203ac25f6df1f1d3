//! The time limits of these tests.

use std::time::Duration;

use crate::test::Outcome;

/// The time that a machine may add to any delay that is promised, if it is busy with servers, clients and much else.
pub(super) const SLACK: Duration = Duration::from_secs(15);
/// A TTL that nobody lives to see the end of: what is free before it was freed by somebody.
pub const ENDLESS_MS: u64 = 55_000;

/// Something takes no longer than this, by the shortest of a few tries: a machine that is busy with other things may only lengthen it.
pub(super) async fn in_time(
    limit: Duration,
    mut proof: impl AsyncFnMut() -> Outcome<Duration>,
) -> Outcome {
    let mut took = Vec::new();
    while took.last().is_none_or(|last| *last > limit) {
        assert!(took.len() < 5, "{took:?}, not {limit:?}");
        took.push(proof().await?);
    }
    Ok(())
}
