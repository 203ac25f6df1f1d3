//! Which cases run on a variant of a store's main set-up.
//!
//! A variant leaves out a case only if [`SUBJECTS`] says that its difference cannot affect the case. All other cases, new ones too, run on every
//! variant; together they make each call of a backend. `cargo xtask long` leaves out nothing.

use libtest_mimic::Trial;

/// How a variant differs from the main set-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// Each call is forwarded to the same backend.
    Erased,
    /// Keys and values are those of another library.
    Format,
    /// Connections are encrypted, and the user may have few rights.
    Tls,
    /// Other servers answer: a cluster, a pooler, another number of nodes.
    Topology,
    /// The same objects lie in another kind of bucket.
    Provider,
}

/// The cases that prove something about one part of the system.
struct Subject {
    name: &'static str,
    differs_by: &'static [Difference],
    /// A case belongs to the first subject with a word that is part of the case's name.
    words: &'static [&'static str],
}

const SUBJECTS: &[Subject] = &[
    // The fault is made above the backend, which sees only calls that other cases make too.
    Subject {
        name: "the core",
        differs_by: &[],
        words: &[
            "_on_one_thread",
            "a_blocked_",
            "::run_",
            "a_lease_lives_",
            "a_lease_at_risk",
            "a_lost_reply_of_a_renewal",
            "renewals_are_lost_on_time",
            // Proves: loss-on-time
            "lost_is_final",
            "lost_never_fires",
            "a_grant_that_is_lost_on_its_way",
            "a_grant_whose_news_come_late",
            "a_guard_dropped_",
            "detaching_what_is_lost",
            "a_thousand_waiters_on_one_name",
            "a_set_is_",
            "overlapping_sets",
            "leaders_take_turns",
        ],
    },
    Subject {
        name: "cut connections",
        differs_by: &[Difference::Tls, Difference::Topology, Difference::Provider],
        words: &["severed", "_outage"],
    },
    // An emulator of a cloud answers too slowly for these while other tests run.
    Subject {
        name: "a thousand locks",
        differs_by: &[Difference::Tls, Difference::Topology],
        words: &["a_thousand_held_locks"],
    },
    Subject {
        name: "a thousand waiters",
        differs_by: &[Difference::Topology],
        words: &["a_thousand_waiters_on_a_thousand"],
    },
    // A call is dropped at each of its awaits. TLS adds none: the connection has a task of its own.
    Subject {
        name: "cancellation",
        differs_by: &[Difference::Topology, Difference::Provider],
        words: &["dropped_at_any_poll"],
    },
    // The servers order many clients, and notice those that have died.
    Subject {
        name: "contention and crashes",
        differs_by: &[Difference::Topology, Difference::Provider],
        words: &[
            "a_counter_of_8_tasks",
            "a_killed_",
            "a_frozen_",
            "under_kills_and_stops",
            // Proves: rising-tokens
            "tokens_increase_over_crashes",
            "a_waiter_of_3_ttls",
        ],
    },
    // The case waits until the servers end a lease.
    Subject {
        name: "expiry",
        differs_by: &[Difference::Format, Difference::Topology, Difference::Provider],
        words: &[
            "a_retry_near_the_end",
            "a_retry_after_the_end",
            "what_has_ended",
            // Proves: rising-tokens
            "tokens_increase_over_expiry",
            "stands_until_its_ttl",
            "renew_sets_the_ttl_anew",
            "never_touches_anothers",
            "never_frees_anothers",
            "a_dead_reader",
        ],
    },
];

impl Difference {
    /// Removes the cases that this difference cannot affect, and returns a line that says so.
    pub(super) fn select(self, set_up: &str, trials: &mut Vec<Trial>) -> String {
        let before = trials.len();
        trials.retain(|trial| self.affects(trial.name()));
        let same = SUBJECTS.iter().filter(|subject| !subject.differs_by.contains(&self));
        let same = same.map(|subject| subject.name).collect::<Vec<_>>().join(", ");
        let count = before - trials.len();
        format!(
            "left to `cargo xtask long`: {set_up}, {count} of {before} cases, which prove the same as on the main set-up: {same}\n"
        )
    }

    fn affects(self, case: &str) -> bool {
        let subject =
            SUBJECTS.iter().find(|subject| subject.words.iter().any(|word| case.contains(word)));
        subject.is_none_or(|subject| subject.differs_by.contains(&self))
    }
}

/// Panics if a word fits no case, as it does after a case was renamed.
pub(super) fn check_words(trials: &[Trial], left_out: &str) {
    for word in SUBJECTS.iter().flat_map(|subject| subject.words) {
        let is_known =
            left_out.contains(word) || trials.iter().any(|trial| trial.name().contains(word));
        assert!(is_known, "no case has `{word}` in its name");
    }
}
