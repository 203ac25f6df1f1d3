//! Decides when to terminate a command whose lease is ending. A pure state machine: events and instants in, signals
//! out.
//!
//! | phase | by | becomes | and does |
//! |---|---|---|---|
//! | running | a renewal | running | - |
//! | running | loss, the runner's end, or the instant at which the grace begins | terminating | TERM |
//! | running | the command's exit, if descendants remain | terminating | TERM |
//! | terminating | the instant for KILL | killing | KILL |
//! | killing | each tick | killing | KILL again, for newly forked processes |
//!
//! With `--on-lost kill` a loss skips TERM, and with `--on-lost ignore` it sends no signal.
//!
//! The instants, on the boot-time clock: KILL at the latest a *margin* before the validity ends, TERM at the latest a
//! *grace* before that. Termination is final: a renewal that succeeds after TERM was sent changes nothing, since a half-stopped
//! command is of no use to anyone.

use std::time::Duration;

use cerrojo::Instant;

use super::message::Assignment;
use crate::args::OnLost;

/// The most time that killed processes get to disappear before the validity ends.
const MARGIN_MAX: Duration = Duration::from_secs(1);
/// How often KILL is repeated while processes remain.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The signal to send to the command and all its descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Terminate,
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Terminating { kill_at: Instant },
    Killing { tick_at: Instant },
}

/// The termination of one command.
#[derive(Debug)]
pub(super) struct Termination {
    phase: Phase,
    valid_until: Instant,
    /// For a lease that pauses during a suspend: the machine's total suspend time when `valid_until` was computed.
    suspended: Option<Duration>,
    grace: Duration,
    margin: Duration,
    on_lost: OnLost,
}

impl Assignment {
    /// How much validity is left when the termination begins.
    pub(crate) fn left_at_termination(&self) -> Duration {
        let Termination { grace, margin, .. } = Termination::of(self);
        grace + margin
    }
}

impl Termination {
    pub(super) fn of(assignment: &Assignment) -> Self {
        let grace = match assignment.on_lost {
            OnLost::Kill => Duration::ZERO,
            OnLost::Term | OnLost::Ignore => Duration::from_nanos(assignment.grace_ns),
        };
        Self {
            phase: Phase::Running,
            valid_until: assignment.valid_until(),
            suspended: None,
            grace,
            margin: MARGIN_MAX.min(Duration::from_nanos(assignment.ttl_ns) / 16),
            on_lost: assignment.on_lost,
        }
    }

    /// Whether the command is being ended.
    pub(super) fn is_under_way(&self) -> bool {
        self.phase != Phase::Running
    }

    pub(super) fn renewed(&mut self, valid_until: Instant) {
        self.valid_until = valid_until;
    }

    pub(super) fn set_suspended(&mut self, suspended: Option<Duration>) {
        self.suspended = suspended;
    }

    /// Extends the validity of a lease that pauses during a suspend. Call this before reading the clock. `since` gives
    /// the suspend time since an earlier total.
    pub(super) fn add_suspend_time(&mut self, since: fn(Duration) -> Duration) {
        if let Some(then) = self.suspended {
            let since = since(then);
            self.valid_until = self.valid_until + since;
            self.suspended = Some(then + since);
        }
    }

    /// Begins the termination, because the lease is lost or the runner is gone.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Step> {
        if self.is_under_way() || self.on_lost == OnLost::Ignore {
            return None;
        }
        if self.on_lost == OnLost::Kill { self.kill(now) } else { self.terminate(now) }
    }

    /// Asks for TERM now and KILL later. This also ends the processes that a command has left behind at its exit.
    pub(super) fn terminate(&mut self, now: Instant) -> Option<Step> {
        if self.is_under_way() {
            return None;
        }
        self.phase =
            Phase::Terminating { kill_at: (now + self.grace).min(self.kill_at_the_latest()) };
        Some(Step::Terminate)
    }

    /// When [`Termination::tick`] must be called next, if no other event comes first.
    pub(super) fn due(&self) -> Option<Instant> {
        match self.phase {
            Phase::Running if self.on_lost == OnLost::Ignore => None,
            Phase::Running => Some(self.kill_at_the_latest() - self.grace),
            Phase::Terminating { kill_at } => Some(kill_at),
            Phase::Killing { tick_at } => Some(tick_at),
        }
    }

    /// The step that is due at `now`, if any.
    pub(super) fn tick(&mut self, now: Instant) -> Option<Step> {
        if self.due().is_none_or(|due| now < due) {
            return None;
        }
        match self.phase {
            Phase::Running => self.begin(now),
            Phase::Terminating { .. } | Phase::Killing { .. } => self.kill(now),
        }
    }

    fn kill(&mut self, now: Instant) -> Option<Step> {
        self.phase = Phase::Killing { tick_at: now + POLL_INTERVAL };
        Some(Step::Kill)
    }

    fn kill_at_the_latest(&self) -> Instant {
        self.valid_until - self.margin
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const GRACE: Duration = Duration::from_secs(5);

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(0) + SECOND * u32::try_from(seconds).unwrap()
    }

    fn nanos(length: Duration) -> u64 {
        length.as_nanos().try_into().unwrap()
    }

    /// A TTL of 32 s that ends at 132 s: a margin of 1 s.
    fn termination(on_lost: OnLost) -> Termination {
        Termination::of(&Assignment {
            store: String::new(),
            locks: Vec::new(),
            valid_until_ns: at(132).as_nanos(),
            ttl_ns: nanos(SECOND * 32),
            grace_ns: nanos(GRACE),
            on_lost,
        })
    }

    #[test]
    fn unrenewed_it_gets_term_a_grace_before_kill_and_kill_before_the_validity_ends() {
        let mut termination = termination(OnLost::Term);
        assert_eq!(termination.due(), Some(at(126)));
        assert_eq!(termination.tick(at(125)), None);
        assert!(!termination.is_under_way());
        assert_eq!(termination.tick(at(126)), Some(Step::Terminate));
        assert!(termination.is_under_way());
        assert_eq!(termination.due(), Some(at(131)));
        assert_eq!(termination.tick(at(130)), None);
        assert_eq!(termination.tick(at(131)), Some(Step::Kill));
    }

    #[test]
    fn a_renewal_puts_it_off() {
        let mut termination = termination(OnLost::Term);
        termination.renewed(at(142));
        assert_eq!(termination.tick(at(126)), None);
        assert_eq!(termination.due(), Some(at(136)));
    }

    #[test]
    fn a_suspend_puts_it_off_where_the_lease_sleeps_along() {
        let mut termination = termination(OnLost::Term);
        termination.add_suspend_time(|_| SECOND * 3_600);
        assert_eq!(termination.due(), Some(at(126)));
        termination.set_suspended(Some(SECOND * 7));
        for _ in 0..2 {
            termination.add_suspend_time(|then| SECOND * 17 - then);
            assert_eq!(termination.due(), Some(at(136)));
        }
    }

    #[test]
    fn a_loss_gives_the_grace_and_no_more() {
        let mut termination = termination(OnLost::Term);
        assert_eq!(termination.begin(at(100)), Some(Step::Terminate));
        assert_eq!(termination.due(), Some(at(105)));
    }

    #[test]
    fn a_loss_near_the_end_gives_what_is_left() {
        for now in 126..=135 {
            let mut termination = termination(OnLost::Term);
            assert_eq!(termination.begin(at(now)), Some(Step::Terminate));
            assert_eq!(termination.due(), Some(at(131)), "lost at {now}");
        }
    }

    #[test]
    fn ending_is_final() {
        let mut termination = termination(OnLost::Term);
        assert_eq!(termination.begin(at(100)), Some(Step::Terminate));
        termination.renewed(at(200));
        assert_eq!(termination.due(), Some(at(105)));
        assert_eq!(termination.begin(at(101)), None);
        assert_eq!(termination.tick(at(105)), Some(Step::Kill));
    }

    #[test]
    fn kill_is_repeated_until_all_processes_are_gone() {
        let mut termination = termination(OnLost::Kill);
        assert_eq!(termination.begin(at(100)), Some(Step::Kill));
        assert_eq!(termination.begin(at(100)), None);
        assert_eq!(termination.due(), Some(at(100) + POLL_INTERVAL));
        assert_eq!(termination.tick(at(100) + POLL_INTERVAL / 2), None);
        assert_eq!(termination.tick(at(101)), Some(Step::Kill));
        assert_eq!(termination.due(), Some(at(101) + POLL_INTERVAL));
    }

    #[test]
    fn with_kill_there_is_no_grace() {
        let mut termination = termination(OnLost::Kill);
        assert_eq!(termination.due(), Some(at(131)));
        assert_eq!(termination.tick(at(131)), Some(Step::Kill));
    }

    #[test]
    fn what_a_command_leaves_behind_gets_the_grace_also_with_ignore() {
        for on_lost in [OnLost::Term, OnLost::Ignore] {
            let mut termination = termination(on_lost);
            assert_eq!(termination.terminate(at(100)), Some(Step::Terminate));
            assert_eq!(termination.terminate(at(101)), None);
            assert_eq!(termination.due(), Some(at(105)));
            assert_eq!(termination.tick(at(105)), Some(Step::Kill));
        }
    }

    #[test]
    fn with_ignore_nothing_ends_it() {
        let mut termination = termination(OnLost::Ignore);
        assert_eq!(termination.due(), None);
        assert_eq!(termination.begin(at(100)), None);
        assert_eq!(termination.tick(at(1_000)), None);
        assert!(!termination.is_under_way());
    }

    #[test]
    fn the_margin_is_a_sixteenth_of_the_ttl_but_no_more_than_a_second() {
        for (ttl_ms, margin_ms) in [(800, 50), (16_000, 1_000), (3_600_000, 1_000)] {
            let assignment = Assignment {
                store: String::new(),
                locks: Vec::new(),
                valid_until_ns: 0,
                ttl_ns: nanos(Duration::from_millis(ttl_ms)),
                grace_ns: 0,
                on_lost: OnLost::Term,
            };
            assert_eq!(Termination::of(&assignment).margin, Duration::from_millis(margin_ms));
        }
    }
}
