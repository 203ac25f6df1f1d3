//! The values that go into and come out of the tables: rows, and the parameters and results of steps.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use rusqlite::Row;
use serde::{Deserialize, Serialize};

use crate::{
    Activity, HolderInfo, Identity, LockName, OwnerId, Share, Ttl,
    backend::local::{
        error::{LocalError, Outcome},
        process::Proof,
        sockets::PeerId,
    },
    clock::Instant,
    spi::note::Note,
};

/// One row of the table `lease` or `share`.
pub(super) struct LeaseRow {
    pub(super) name: LockName,
    pub(super) owner: OwnerId,
    pub(super) token: i64,
    pub(super) granted_at: u64,
    pub(super) expires_at: u64,
    /// From when on the TTL counts that set `expires_at`, or earlier.
    pub(super) counts_from: u64,
    pub(super) broken: bool,
    note: Box<Note>,
    pub(super) proof: Option<Proof>,
    /// In `lease`, any but the exclusive share marks the row of a group.
    pub(super) share: Share,
    /// The readers or permits that the row stands for.
    pub(super) taken: u32,
}

impl LeaseRow {
    pub(super) fn read(row: &Row<'_>) -> Outcome<Self> {
        let (granted_at, expires_at) = (unsigned(row.get(3)?), unsigned(row.get(4)?));
        let counts_from = row.get::<_, Option<i64>>(8)?.map_or(granted_at, unsigned);
        let taken: Option<u32> = row.get(9)?;
        let share = match (taken, row.get(10)?) {
            (None, _) => Share::Exclusive,
            (Some(_), None) => Share::Shared,
            (Some(taken), Some(total)) => Share::permits(taken, total).map_err(unreadable)?,
        };
        Ok(Self {
            name: read_name(row.get_ref(0)?.as_str().map_err(unreadable)?)?,
            owner: OwnerId::from_bytes(row.get(1)?),
            token: row.get(2)?,
            granted_at,
            expires_at,
            // A program of the first release does not note it. No TTL is longer than the longest.
            counts_from: counts_from.max(expires_at.saturating_sub(nanos(Ttl::MAX))),
            broken: row.get(5)?,
            note: parse(row.get_ref(6)?.as_str().unwrap_or_default())?,
            proof: read_proof(read_text(row, 7)?)?,
            share,
            taken: taken.unwrap_or_default(),
        })
    }

    /// Whether the grant lies in the future: it is from an earlier boot, or the machine was set back. Its holder is not
    /// running.
    pub(super) fn is_from_another_boot(&self, now: u64) -> bool {
        self.granted_at > now
    }

    /// Restarts the lease's TTL at `now`.
    pub(super) fn counted_from(self, now: u64) -> Self {
        let ttl_ns = self.expires_at.saturating_sub(self.counts_from);
        let granted_at = self.granted_at.min(now);
        Self { granted_at, expires_at: now.saturating_add(ttl_ns), counts_from: now, ..self }
    }

    /// Its column `identity` with this activity.
    pub(super) fn identity_with(self, activity: Option<&Activity>) -> Arc<str> {
        text_of(&self.note.with_activity(activity))
    }

    pub(super) fn into_holder(self, now: u64) -> HolderInfo {
        let mut holder = HolderInfo::new(self.name, &self.owner);
        let ends_in = self.expires_at.saturating_sub(now.max(self.counts_from));
        let now = Instant::from_nanos(now);
        holder.token = u64::try_from(self.token).ok();
        (holder.identity, holder.activity) = (self.note.identity(), self.note.activity());
        holder.held_for = Some(now.since(Instant::from_nanos(self.granted_at)));
        holder.ends_in = Some(Duration::from_nanos(ends_in));
        holder.broken = self.broken;
        holder.share = self.share;
        holder
    }
}

/// An identity as it is stored.
pub(crate) fn write_identity(identity: &Identity) -> Arc<str> {
    text_of(&Note::new(identity))
}

/// A proof as it is stored.
pub(crate) fn write_proof(proof: &Proof) -> Arc<str> {
    text_of(proof)
}

fn text_of(value: &impl Serialize) -> Arc<str> {
    // Structs of plain fields always have a JSON text.
    serde_json::to_string(value).unwrap_or_default().into()
}

pub(super) fn read_text<'a>(row: &'a Row<'_>, column: usize) -> Outcome<Option<&'a str>> {
    row.get_ref(column)?.as_str_or_null().map_err(unreadable)
}

/// The share of a waiter.
pub(super) fn read_share(text: Option<&str>) -> Outcome<Share> {
    text.map_or(Ok(Share::Exclusive), |text| text.parse().map_err(unreadable))
}

pub(super) fn read_proof(text: Option<&str>) -> Outcome<Option<Proof>> {
    text.map(parse).transpose()
}

pub(super) fn read_name(text: &str) -> Outcome<LockName> {
    text.parse().map_err(unreadable)
}

fn parse<T: for<'a> Deserialize<'a>>(text: &str) -> Outcome<T> {
    serde_json::from_str(text).map_err(unreadable)
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unreadable(error: impl ToString) -> LocalError {
    LocalError::LeaseRow(error.to_string())
}

pub(crate) fn nanos(ttl: Ttl) -> u64 {
    u64::try_from(ttl.get().as_nanos()).unwrap_or(u64::MAX)
}

/// Now, read inside the transaction: waiting for the write lock takes no part of a TTL.
pub(super) fn now() -> u64 {
    Instant::now().as_nanos()
}

/// SQLite's integers are signed; times and ids beyond that range do not occur, and saturate.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(super) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// The parameters of an acquire.
#[derive(Clone, Debug)]
pub(crate) struct AcquireStep {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    pub(crate) share: Share,
    pub(crate) successors: u8,
    pub(crate) ttl_ns: u64,
    pub(crate) identity: Arc<str>,
    pub(crate) proof: Option<Arc<str>>,
    /// The waiting process, if the request waits.
    pub(crate) queued: Option<Peer>,
}

/// A process with waiters.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) peer: PeerId,
    pub(crate) proof: Option<Arc<str>>,
}

/// A granted lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) token: NonZeroU64,
    /// How many tokens after that one are reserved for this lease.
    pub(crate) reserved: u8,
    /// When it ends. Each renewal raises it, so it tells one state of the lease from another.
    pub(crate) ends: u64,
    pub(crate) share: Share,
}

/// The result of a release that names the end that it has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Done,
    /// The lease was renewed since, and now has this end.
    Renewed(u64),
    /// The lease that was meant has gone.
    Gone,
}

impl Granted {
    pub(super) fn read(token: i64, ends: u64, share: Share) -> Outcome<Self> {
        let number = u64::try_from(token).ok().and_then(NonZeroU64::new);
        let token = number.ok_or_else(|| LocalError::LeaseRow(format!("token {token}")))?;
        Ok(Self { token, reserved: 0, ends, share })
    }
}
