//! The lines of a history that only the verdict on progress reads.

use cerrojo::Share;
use serde::{Deserialize, Serialize};

use super::{Nanos, event::share};

/// One such line. An unknown field is an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant has the type of its name")]
pub enum Note {
    Bounds(Bounds),
    Delay(Delay),
    Seen(Seen),
    Setback(Setback),
}

impl Note {
    /// The values of the field `event`.
    pub(super) const EVENTS: [&str; 4] = ["bounds", "delay", "seen", "setback"];
}

/// How long the store and its clients may take. With this line, a history says that it has all clients and all faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bounds {
    /// When the line was written.
    pub at_ns: Nanos,
    /// A call without an answer fails after this time.
    pub call_limit_ms: u64,
    /// Calls succeed again within this time after a fault.
    pub recovery_ms: u64,
    /// A waiter gets a free lock within this time.
    pub hand_off_ms: u64,
    /// A lease that nobody renews keeps others out for at most this time after its TTL.
    pub late_end_ms: u64,
    /// A waiter that has died keeps others out for at most this time, beside its TTL.
    pub silent_waiter_ms: u64,
    /// The part of its TTL for which a fresh grant is valid.
    pub validity_percent: u64,
    /// Whether clients send copies of a late request, as those of `http://` do. One may be granted after its owner's release.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sends_copies: bool,
}

/// A fault that makes messages late, and loses or closes nothing: a distance, a stall, a stopped process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delay {
    /// When it began.
    pub at_ns: Nanos,
    /// When it ended.
    pub until_ns: Nanos,
    /// A few words, such as `SIGSTOP`.
    pub what: String,
    /// The clients and servers that it hit. Default: all.
    #[serde(default)]
    pub on: Vec<String>,
    /// How much longer a round trip takes. Default: nothing arrives before the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_ms: Option<u64>,
}

/// Somebody asked the store when a lease ends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seen {
    /// When the question was asked.
    pub at_ns: Nanos,
    /// Without a further renewal, the lease ends by this time.
    pub until_ns: Nanos,
    /// Who asked.
    pub client: String,
    /// The lock.
    pub name: String,
    /// The owner of the lease, or the start of that.
    pub owner: String,
}

/// A caller did not get what it wanted. Unlike an `answer`, this is what it was told after all retries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setback {
    /// When the caller asked. For a lease that it kept: when it asked for that lease.
    pub at_ns: Nanos,
    /// When it was told.
    pub until_ns: Nanos,
    /// Who was told.
    pub client: String,
    /// The lock, or all locks of a set.
    pub names: Vec<String>,
    /// What it was told.
    pub told: Told,
    /// What it asked for. Default: all of the lock.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "share")]
    pub share: Option<Share>,
    /// The message, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// The kinds of [`Setback`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Told {
    /// The lock is taken: `Contended`, or the exit code 75.
    Refused,
    /// The lease has ended: `Lost`, or the exit code 79.
    Lost,
    /// Any other error.
    #[default]
    Failed,
}
