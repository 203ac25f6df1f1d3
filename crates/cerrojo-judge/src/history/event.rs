//! The lines of a history: events, and the notes that only [`judge_all`](crate::judge::judge_all) reads.
//!
//! Notes have a type of their own because `Event`, `History` and `Judgement` are released with public fields and variants. One
//! more would break a program that builds or matches them.

use std::fmt;

use cerrojo::Share;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Nanoseconds on a monotonic clock that all writers of a history share.
pub type Nanos = u64;

/// One line. An unknown field is an error, since a misspelt one would change the verdict.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant has the type of its name")]
pub enum Event {
    Start(Start),
    Ask(Ask),
    Answer(Answer),
    Sure(Sure),
    Done(Done),
    Died(Died),
    Fault(Fault),
    Kept(Kept),
    Step(Step),
}

/// What the history is about. It changes no verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// When the run began.
    pub at_ns: Nanos,
    /// A heading.
    pub title: String,
    /// Sentences on what the run shows, and on its scale of time.
    #[serde(default)]
    pub about: Vec<String>,
    /// The command that repeats the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The names of the lock servers.
    #[serde(default)]
    pub servers: Vec<String>,
}

/// What a call asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// A lease for `owner`.
    #[default]
    Acquire,
    /// A longer lease for `owner`.
    Renew,
    /// A renewal by a client that keeps the lease from now on.
    Resume,
    /// The lease of `owner` is to outlive this client.
    Detach,
    /// The exclusive lease of `owner` becomes a reader's.
    Downgrade,
    /// The end of the lease of `owner`.
    Release,
    /// A clean-up, which may end only what its own client was promised. Its answer does not say whether there was a lease.
    Abandon,
    /// The end of the leases of all holders, at once.
    Break,
    /// The end of the leases of all holders, when their TTLs end.
    BreakAtExpiry,
    /// The end of one lease, at once. `owner` is its owner id, or a prefix of the id.
    BreakHolder,
    /// The end of one lease, when its TTL ends. `owner` is its owner id, or a prefix of the id.
    BreakHolderAtExpiry,
    /// The value of a resource.
    Read,
    /// A new value for a resource.
    Write,
    /// Text for the end of a resource's value.
    Append,
}

impl Op {
    /// Whether the call goes to a resource, and not to the lock service.
    #[must_use]
    pub fn is_access(self) -> bool {
        matches!(self, Self::Read | Self::Write | Self::Append)
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A call is about to be sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ask {
    /// The call takes no effect before this time.
    pub at_ns: Nanos,
    /// Who asks.
    pub client: String,
    /// Tells the open calls of this client apart.
    pub id: u64,
    /// What is asked.
    pub op: Op,
    /// The lock, or for an access the resource.
    pub name: String,
    /// The acquisition that a call to the lock service is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// What the lease takes of the lock. Default: all of it. For a read: what the lease of its reader takes.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "share")]
    pub share: Option<Share>,
    /// The TTL asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The token that an access presents.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "token")]
    pub token: Option<u64>,
    /// What is written or appended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// The value from which the written one was computed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Value>,
    /// When the client sent an access that the resource records itself. Only pictures use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_ns: Option<Nanos>,
}

/// What came back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Granted, renewed, released or admitted.
    Ok,
    /// The lock is taken, the owner does not hold it, or the fence refuses the token.
    Refused,
    /// A write did nothing, because the resource's value was not the one in `replaces`.
    Conflict,
    /// The call may have taken effect, or may do so later.
    #[default]
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A call has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// A known outcome took effect no later than this time.
    pub at_ns: Nanos,
    /// Who asked.
    pub client: String,
    /// The id of the call.
    pub id: u64,
    /// What came back.
    pub outcome: Outcome,
    /// The owner of a grant, if it is not the one that asked. For a break, a prefix of the owner that lost the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The share of the lease. Default: the one asked for.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "share")]
    pub share: Option<Share>,
    /// The token of a grant.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "token")]
    pub token: Option<u64>,
    /// The id of the store that gave the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The TTL that was granted. Default: the one asked for. With neither, the lease lasts until it is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// From when the TTL counts. Default: from when the call took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ns: Option<Nanos>,
    /// What a read returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// Why the call failed, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// A client is sure that it holds a lock. This replaces its earlier `sure` for this owner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sure {
    /// When the belief began.
    pub at_ns: Nanos,
    /// Who is sure.
    pub client: String,
    /// The lock.
    pub name: String,
    /// The acquisition.
    pub owner: String,
    /// The end of the validity. Default: until `done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ns: Option<Nanos>,
}

/// A client is no longer sure: it releases the lock, or has seen the loss.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Done {
    /// When the belief ended.
    pub at_ns: Nanos,
    /// Who was sure.
    pub client: String,
    /// The lock.
    pub name: String,
    /// The acquisition.
    pub owner: String,
}

/// A client's process has ended. It believes nothing any more, and a store may free its locks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Died {
    /// When the process was stopped or killed.
    pub at_ns: Nanos,
    /// When the process was gone, if it was stopped at `at_ns` and killed later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ns: Option<Nanos>,
    /// The client that died.
    pub client: String,
}

/// A fault that was forced.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// When it began.
    pub at_ns: Nanos,
    /// When it ended.
    pub until_ns: Nanos,
    /// A few words, such as `SIGSTOP`.
    pub what: String,
    /// The clients, servers and resources that it hit.
    #[serde(default)]
    pub on: Vec<String>,
    /// Whether the store is known to lose leases by this fault. The judge then asks nothing of those leases, but still that
    /// tokens rise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loses_leases: bool,
}

/// One lock server was seen to keep a lease. Only pictures use it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// When the lease was first seen.
    pub at_ns: Nanos,
    /// When the lease was seen to be gone.
    pub until_ns: Nanos,
    /// One of [`Start::servers`].
    pub server: String,
    /// The client that held the lease.
    pub client: String,
}

/// A sentence on what happens now. It changes no verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// When the step happens.
    pub at_ns: Nanos,
    /// The sentence.
    pub text: String,
}

/// The value of a resource, as text. A number means its digits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Value(pub String);

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match serde_json::Value::deserialize(from)? {
            serde_json::Value::String(text) => Ok(Self(text)),
            other => Ok(Self(other.to_string())),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A line that only [`judge_all`](crate::judge::judge_all) reads. An unknown field is an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant has the type of its name")]
pub enum Note {
    Bounds(Bounds),
    Delay(Delay),
    Passed(Passed),
    Seen(Seen),
    Setback(Setback),
}

impl Note {
    /// The values of the field `event`.
    pub(super) const EVENTS: [&str; 5] = ["bounds", "delay", "passed", "seen", "setback"];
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
    /// Whether clients race for one record, as in a bucket. A far waiter may then fail to leave the queue, though no request is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_races: bool,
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

/// A client gives its lease to its next task, without a call. The store goes on seeing the same owner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Passed {
    /// After the `done` of the task before, and before the `sure` of the next.
    pub at_ns: Nanos,
    /// Who holds the lease.
    pub client: String,
    /// The lock.
    pub name: String,
    /// The acquisition.
    pub owner: String,
    /// The next task's token, if the grant had one.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "token")]
    pub token: Option<u64>,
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
    /// The owner id of the lease, or a prefix of the id.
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

/// Tokens are written as strings, since many readers of JSON round large numbers. Both forms are read.
mod token {
    use super::{Deserialize, Deserializer, Error, Serialize, Serializer, Value};

    pub(super) fn serialize<S: Serializer>(token: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
        token.map(|token| token.to_string()).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        let parse = |Value(text)| {
            text.parse().map_err(|_| {
                Error::custom(format!("a token is a whole number below 2^64, not `{text}`"))
            })
        };
        Option::<Value>::deserialize(from)?.map(parse).transpose()
    }
}

/// A share is written as the library writes it: `exclusive`, `shared`, `2/4`.
mod share {
    use super::{Deserialize, Deserializer, Error, Serialize, Serializer, Share, Value};

    pub(super) fn serialize<S: Serializer>(
        share: &Option<Share>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        share.map(|share| share.to_string()).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Share>, D::Error> {
        let parse = |Value(text)| text.parse().map_err(Error::custom);
        Option::<Value>::deserialize(from)?.map(parse).transpose()
    }
}
