//! Shares in a queue of entries: who holds, and which entries a waiter watches.
//!
//! An entry holds when the entries before it leave enough, whether its client has noticed or not. Waiters count too, so
//! the holders are the head of the queue. Entries ahead can only leave or downgrade, so a holder never checks them
//! again.
//!
//! A waiter watches entries that block it by themselves, so it cannot miss its grant:
//!
//! | Before it are | It watches | A release wakes |
//! |---|---|---|
//! | entries that each exclude it | the last of them | the waiters that this entry was the last to exclude |
//! | permits, of which the last 8 or fewer leave too little | those | 8 waiters at most |
//! | more permits, or 10,000 readers | the whole queue | all such waiters, each after a pause |

use std::{ops::Range, time::Duration};

use crate::{
    Share,
    spi::{Admission, Load},
};

/// The most entries that a waiter watches one by one.
const WATCHED_MAX: usize = 8;
/// How long a waiter that watches the whole queue puts off its read, for each waiter before it.
const PAUSE_EACH: Duration = Duration::from_millis(2);
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// What keeps an entry waiting. `K` names other entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Blockers<K> {
    /// The entry holds. That is final: later entries queue behind it.
    Nobody,
    /// It cannot enter while all of these stay as they are.
    These(Box<[K]>),
    /// There are too many blockers to watch one by one. After a removal the waiter pauses for this time, so that a
    /// release does not make all waiters read at once.
    Many(Duration),
}

/// The prospects of an entry at the last read of its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outlook<K> {
    pub(crate) blockers: Blockers<K>,
    /// The number of permits that earlier entries have, if this entry names another.
    pub(crate) other_total: Option<u32>,
}

impl<K> Outlook<K> {
    /// The outlook of an entry whose queue has not been read.
    pub(crate) fn unknown() -> Self {
        Self { blockers: Blockers::These(Box::default()), other_total: None }
    }

    /// The outlook of an entry that is known to hold.
    pub(crate) fn holding() -> Self {
        Self { blockers: Blockers::Nobody, other_total: None }
    }

    /// The outlook of an exclusive entry, for which only its predecessor counts.
    pub(crate) fn behind(before: Option<K>) -> Self {
        let blockers = before.map_or(Blockers::Nobody, |before| Blockers::These([before].into()));
        Self { blockers, other_total: None }
    }

    /// The outlook of an entry that asks for `own`, behind entries with these shares. `keys` names a range of those
    /// entries.
    pub(crate) fn of(
        before: &[Share],
        own: Share,
        keys: impl FnOnce(Range<usize>) -> Box<[K]>,
    ) -> Self {
        let other_total = match before.iter().copied().collect::<Load>().admits(own) {
            Admission::Enter => return Self::holding(),
            Admission::Wait => None,
            Admission::OtherTotal(total) => Some(total),
        };
        let blockers = match few_blockers(before, own) {
            Some(few) => Blockers::These(keys(few)),
            None => Blockers::Many(pause(before)),
        };
        Self { blockers, other_total }
    }

    pub(crate) fn holds(&self) -> bool {
        matches!(self.blockers, Blockers::Nobody)
    }
}

/// A few entries that leave no room by themselves. They are the latest such, so that an earlier release wakes nobody here.
fn few_blockers(before: &[Share], own: Share) -> Option<Range<usize>> {
    let blocks = |load: Load| load.admits(own) != Admission::Enter;
    if let Some(at) = before.iter().rposition(|share| blocks(Load::default().with(*share))) {
        return Some(at..at + 1);
    }
    let mut load = Load::default();
    before.iter().enumerate().rev().take(WATCHED_MAX).find_map(|(at, share)| {
        load = load.with(*share);
        blocks(load).then_some(at..before.len())
    })
}

fn pause(before: &[Share]) -> Duration {
    let waiters = before.len() - count_holders(before.iter().copied());
    PAUSE_EACH.saturating_mul(u32::try_from(waiters).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}

/// How many entries at the head of a queue hold. Nobody behind a waiter does.
pub(crate) fn count_holders(queue: impl IntoIterator<Item = Share>) -> usize {
    let mut load = Load::default();
    let holds = |share: &Share| {
        let admission = load.admits(*share);
        load = load.with(*share);
        admission == Admission::Enter
    };
    queue.into_iter().take_while(holds).count()
}

/// A share as the end of a part of a key or name: nothing, `-shared` or `-2of4`.
pub(crate) fn encode_share(share: Share) -> String {
    match share {
        Share::Exclusive => String::new(),
        Share::Shared => "-shared".to_owned(),
        Share::Permits(permits) => format!("-{}of{}", permits.taken(), permits.total()),
    }
}

/// The share at the end of this text. One that we do not understand is exclusive.
pub(crate) fn decode_share(text: &str) -> Share {
    let permits = |word: &str| {
        let (taken, total) = word.split_once("of")?;
        Share::permits(taken.parse().ok()?, total.parse().ok()?).ok()
    };
    match text.rsplit_once('-') {
        Some((_, "shared")) => Share::Shared,
        other => other.and_then(|(_, word)| permits(word)).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(text: &str) -> Vec<Share> {
        text.split_whitespace().map(|share| share.parse().unwrap()).collect()
    }

    fn outlook(before: &[Share], own: Share) -> Outlook<usize> {
        Outlook::of(before, own, Iterator::collect)
    }

    #[test]
    fn a_waiter_watches_the_latest_entries_that_block_it() {
        for (before, own, watched) in [
            ("shared shared", "exclusive", &[1][..]),
            ("exclusive shared exclusive shared", "shared", &[2]),
            ("1/4 shared", "shared", &[0]),
            ("shared 1/2 1/2", "1/2", &[0]),
            ("1/2 1/2 1/2 1/2", "1/2", &[2, 3]),
            ("1/4 2/4 1/4", "2/4", &[1, 2]),
            ("1/4 1/5 1/4", "1/4", &[1]),
        ] {
            let blockers = outlook(&shares(before), own.parse().unwrap()).blockers;
            assert_eq!(blockers, Blockers::These(watched.into()), "{own} behind {before}");
        }
    }

    #[test]
    fn of_many_permits_the_next_waiter_reads_at_once_and_later_ones_pause() {
        let one = Share::permits(1, 100).unwrap();
        for (before, pause) in [(100, Duration::ZERO), (103, PAUSE_EACH * 3), (5_000, PAUSE_MAX)] {
            assert_eq!(outlook(&vec![one; before], one).blockers, Blockers::Many(pause));
        }
    }

    /// Every queue of up to five entries.
    #[test]
    fn holders_are_the_head_of_the_queue_and_the_watched_entries_block_alone() {
        let kinds = shares("exclusive shared 1/3 2/3 3/3 1/2");
        for number in 0..kinds.len().pow(5) {
            let kind = |at| kinds[number / kinds.len().pow(at) % kinds.len()];
            let queue: Vec<_> = (0..5).map(kind).collect();
            let holders = count_holders(queue.iter().copied());
            for (at, own) in queue.iter().enumerate() {
                let seen = outlook(&queue[..at], *own);
                assert_eq!(seen.holds(), at < holders, "{at} of {queue:?}");
                if let Blockers::These(watched) = seen.blockers {
                    let left: Vec<_> = watched.iter().map(|at| queue[*at]).collect();
                    assert!(!outlook(&left, *own).holds(), "{at} of {queue:?}");
                }
            }
        }
    }

    #[test]
    fn a_share_is_decoded_as_it_was_encoded_and_all_else_is_exclusive() {
        for share in shares("exclusive shared 1/4 10000/10000") {
            assert_eq!(decode_share(&format!("ff{}", encode_share(share))), share);
        }
        for text in ["", "shared", "ff-", "ff-0of4", "ff-5of4", "ff-1of", "ff-upgradable"] {
            assert_eq!(decode_share(text), Share::Exclusive, "{text}");
        }
    }
}
