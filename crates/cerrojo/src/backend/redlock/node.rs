//! The calls to one node: vote, renew, restore and release. Each renewal gives the lease a new version, which a release names.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, Value};

use super::{quarantine::Quarantine, script};
use crate::{
    OwnerId, Share, WaiterInfo,
    backend::redis::{
        answer::{self, Answer, Denial, Downgraded, Released, Renewed},
        batch::BatchCall,
        error::{CallError, RedisError},
        format::{Keys, LockState, Pattern},
        inspect::{self, TRIES},
        link::{Exchange, Link, Numbered},
        script::{self as single, Script},
        timing::{QUEUE_TTL, millis},
    },
    clock::Instant,
    runtime::process::spawn_confined,
};

/// The time limit of a node whose last call has just timed out. A client that waits for its vote blocks all others, so a stalled
/// node may cost a busy client the full limit only once.
const SILENT_LIMIT: Duration = Duration::from_millis(50);

/// A connection to one node, and its number among them.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) endpoint: Arc<str>,
    pub(super) link: Arc<Link>,
    pub(super) number: usize,
    quarantine: Arc<Quarantine>,
    /// Whether the user is known to have all rights that a holder needs: the script of acquire looks at them.
    may_hold: AtomicBool,
}

/// A request for a vote.
#[derive(Debug)]
pub(super) struct VoteRequest {
    pub(super) keys: Keys,
    pub(super) owner: Vec<u8>,
    pub(super) share: Share,
    /// The holder's identity, empty in a foreign format; and before it a reader's share.
    pub(super) details: Vec<u8>,
    pub(super) ttl_ms: u64,
    /// The waiter's id and its channel. Both are empty if the request does not wait.
    pub(super) queue_id: (Vec<u8>, String),
}

/// A release on one node.
#[derive(Debug)]
pub(super) struct NodeRelease {
    pub(super) keys: Keys,
    pub(super) owner: Vec<u8>,
    /// The queue entry to remove; empty to keep it.
    pub(super) queue_id: Vec<u8>,
    /// `call` the first waiter, or `hush`.
    pub(super) then: &'static str,
}

/// A renewal on one node.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) keys: Keys,
    pub(super) owner: Vec<u8>,
    pub(super) ttl_ms: u64,
    pub(super) version: Version,
    /// The share that was seen last.
    pub(super) share: Share,
}

/// How a node votes on an acquisition.
#[derive(Debug)]
pub(super) enum Vote {
    Acquired,
    /// The owner had the lock here already, with this share.
    Found(Share),
    /// The earliest holder. Its value is empty if the lock is free, and a reader stands behind a writer.
    Conflicted(LockState),
    /// A refusal of a reader behind a waiting writer: the holder, and the time until that writer's place ends.
    BehindWriter(LockState, Duration),
    Failed(Reason),
}

/// Why a node did not vote.
#[derive(Debug)]
pub(super) enum Reason {
    Error(RedisError),
    QuarantinedUntil(Instant),
}

impl VoteRequest {
    fn batch_call(&self) -> BatchCall {
        BatchCall::take(&self.keys.lock(), (self.ttl_ms, &self.details), &self.owner)
    }

    /// `last` is as `lua/acquire.lua` says of its last argument.
    fn call(&self, last: &str) -> Cmd {
        let (queue_id, channel) = &self.queue_id;
        let mut call = script::call(&script::ACQUIRE, &self.keys, &self.owner);
        call.arg(self.ttl_ms).arg(&self.details).arg(queue_id).arg(channel);
        call.arg(millis(QUEUE_TTL)).arg(last);
        call
    }
}

/// Takes the lock if it is free. `keys` are as `lua/take.lua` says.
async fn take(
    exchange: &Exchange<'_>,
    keys: &[&str],
    ask: &VoteRequest,
) -> Result<bool, RedisError> {
    let call = || {
        let mut call = script::TAKE.call(keys);
        call.arg(&ask.owner).arg(&ask.details).arg(ask.ttl_ms);
        call
    };
    Ok(answer::is_grant(&exchange.run_in_time(&script::TAKE, call).await?))
}

impl NodeRelease {
    fn batch_call(&self, version: &[u8]) -> BatchCall {
        let words = (&self.owner, &self.queue_id, Some(version).filter(|it| !it.is_empty()));
        BatchCall::release(&script::RELEASE_MANY, &self.keys, "f", words)
    }

    fn call(&self, version: &[u8]) -> Cmd {
        let mut call = script::call(&script::RELEASE, &self.keys, &self.owner);
        call.arg(&self.queue_id).arg(self.then).arg(version);
        call
    }
}

impl Renewal {
    fn batch_call(&self) -> BatchCall {
        let words = (&self.owner, self.version.as_bytes());
        BatchCall::renew(&script::RENEW_MANY, &self.keys.first_two(), self.ttl_ms, words)
    }

    fn call(&self, script: &Script) -> Cmd {
        let mut call = script::call(script, &self.keys, &self.owner);
        call.arg(self.ttl_ms).arg(self.version.as_bytes());
        call
    }
}

impl Node {
    pub(super) fn new(
        endpoint: String,
        link: Arc<Link>,
        number: usize,
        quarantine: &Arc<Quarantine>,
    ) -> Self {
        let (quarantine, may_hold) = (Arc::clone(quarantine), AtomicBool::default());
        Self { endpoint: endpoint.into(), link, number, quarantine, may_hold }
    }

    /// A node in quarantine is not asked.
    ///
    /// A free lock goes to the first command. The script runs only for a reader, after a refusal or on first use:
    /// it reports the holder and joins the queue.
    pub(super) async fn acquire(&self, limit: Duration, ask: &VoteRequest) -> Vote {
        // A reconnect may reveal a restart. So connect first, and use only this connection.
        let (on, limit) = match self.connected_within(limit).await {
            Ok(connected) => connected,
            Err(error) => return Vote::Failed(Reason::Error(error)),
        };
        self.check_if_due();
        if let Some(until) = self.quarantine.quarantined_until(self.number) {
            return Vote::Failed(Reason::QuarantinedUntil(until));
        }
        let may_hold = self.may_hold.load(Ordering::Relaxed);
        let mut exchange = self.link.exchange_on(on, (limit, Instant::now() + limit));
        if may_hold && ask.share.is_exclusive() {
            match self.take_if_free(&mut exchange, ask).await {
                Ok(true) => return Vote::Acquired,
                Ok(false) => exchange.restart_limit(),
                Err(error) => return Vote::Failed(Reason::Error(error)),
            }
        }
        let answer = exchange.run_in_time(&script::ACQUIRE, || ask.call("?")).await;
        if !may_hold && answer.is_ok() {
            self.may_hold.store(true, Ordering::Relaxed);
        }
        match answer.and_then(answer::of_acquire) {
            Ok(Answer::Granted(_)) => Vote::Acquired,
            Ok(Answer::Found(_, share)) => Vote::Found(share),
            Ok(Answer::Refused(Denial { seen: Some(seen), ask_again_in })) => match ask_again_in {
                Duration::ZERO => Vote::Conflicted(seen),
                place_ends_in => Vote::BehindWriter(seen, place_ends_in),
            },
            Ok(Answer::Refused(_) | Answer::OtherTotal(_)) => Vote::Failed(Reason::Error(
                CallError::Answer("a refusal without a holder".to_owned()).into(),
            )),
            Err(error) => Vote::Failed(Reason::Error(error)),
        }
    }

    async fn take_if_free(
        &self,
        exchange: &mut Exchange<'_>,
        ask: &VoteRequest,
    ) -> Result<bool, RedisError> {
        if let Some(since) = exchange.ask_in_batch(|| ask.batch_call()).await? {
            return Ok(since > 0);
        }
        match take(exchange, &ask.keys.lock(), ask).await {
            // A queued waiter may get the lock even with full memory. The whole script decides.
            Err(error) if error.is_full() => Ok(false),
            taken => taken,
        }
    }

    /// The connection, and how long it is given to vote on it.
    async fn connected_within(&self, limit: Duration) -> Result<(Numbered, Duration), RedisError> {
        if self.link.is_silent() {
            return Ok((self.link.connected_now()?, limit.min(SILENT_LIMIT)));
        }
        Ok((self.link.connection_within(limit).await?, limit))
    }

    /// Checks a node in use from time to time, in a task.
    fn check_if_due(&self) {
        if self.quarantine.is_check_due(self.number) {
            let link = Arc::clone(&self.link);
            spawn_confined(async move { link.recheck().await });
        }
    }

    /// Restores a running lease on this node, even in quarantine, unless it was broken here. True: it was written.
    pub(super) async fn restore(
        &self,
        limit: Duration,
        ask: &VoteRequest,
    ) -> Result<bool, RedisError> {
        let exchange = self.link.exchange(limit).await?;
        if ask.share.is_exclusive() {
            return take(&exchange, &ask.keys.first_two(), ask).await;
        }
        let answer = exchange.run_in_time(&script::ACQUIRE, || ask.call("back")).await?;
        Ok(answer::is_grant(&answer))
    }

    /// The lease's share on this node. `None`: the owner does not hold the lock here.
    pub(super) async fn renew(
        &self,
        limit: Duration,
        renewal: &Renewal,
    ) -> Result<Option<Share>, RedisError> {
        self.check_if_due();
        let mut exchange = self.link.exchange(limit).await?;
        let mut renewed = Renewed::IsShared;
        if renewal.share.is_exclusive() {
            if let Some(1..) = exchange.ask_in_batch(|| renewal.batch_call()).await? {
                return Ok(Some(Share::Exclusive));
            }
            exchange.restart_limit();
            renewed = answer::of_renew(
                &exchange.run(&script::RENEW, &renewal.call(&script::RENEW)).await?,
            )?;
        }
        if renewed == Renewed::IsShared {
            let mut call = renewal.call(&script::RENEW_SHARE);
            call.arg(renewal.share.to_string());
            exchange.restart_limit();
            renewed = answer::of_renew(&exchange.run(&script::RENEW_SHARE, &call).await?)?;
        }
        Ok(match renewed {
            Renewed::Until(_, share) => Some(share),
            Renewed::NotHeld | Renewed::IsShared => None,
        })
    }

    /// False: the owner does not hold the lock here.
    pub(super) async fn downgrade(&self, limit: Duration, call: &Cmd) -> Result<bool, RedisError> {
        let answer = self.link.run_within(limit, &script::DOWNGRADE, call).await?;
        Ok(answer::of_downgrade(&answer)? == Downgraded::Done)
    }

    /// False: the owner does not hold the lock here, or has renewed it since.
    pub(super) async fn release(
        &self,
        limit: Duration,
        node_release: &NodeRelease,
        which: &VersionMatch,
    ) -> Result<bool, RedisError> {
        let mut exchange = self.link.exchange(limit).await?;
        let batch_call = || node_release.batch_call(which.version());
        // The batch script always notifies the first waiter.
        if node_release.then == "call" && exchange.ask_in_batch(batch_call).await? == Some(1) {
            return Ok(true);
        }
        release_by_itself(&mut exchange, node_release, which).await
    }

    /// Whether the owner's lease has this version here.
    pub(super) async fn has_version(
        &self,
        limit: Duration,
        node_release: &NodeRelease,
        version: &Version,
    ) -> Result<bool, RedisError> {
        // No lease has this version, so the release only reports the real one.
        let found = self.link.run_within(limit, &script::RELEASE, &node_release.call(b"?")).await?;
        Ok(matches!(found, Value::BulkString(found) if found == version.as_bytes()))
    }

    /// Runs a script that answers whether it has changed something.
    pub(super) async fn change(
        &self,
        limit: Duration,
        script: &Script,
        call: &Cmd,
    ) -> Result<bool, RedisError> {
        answer::of_change(&self.link.run_within(limit, script, call).await?)
    }

    pub(super) async fn read_lock(
        &self,
        limit: Duration,
        call: &Cmd,
    ) -> Result<Vec<LockState>, RedisError> {
        answer::of_holders(self.link.run_within(limit, &single::HOLDER, call).await?)
    }

    pub(super) async fn read_queue(
        &self,
        limit: Duration,
        call: &Cmd,
    ) -> Result<Vec<WaiterInfo>, RedisError> {
        answer::of_waiters(self.link.run_within(limit, &single::WAITERS, call).await?)
    }

    pub(super) async fn names(&self, pattern: &Pattern) -> Result<Vec<String>, RedisError> {
        inspect::keys(&self.link, pattern).await
    }

    /// The node's wall clock, and between which instants of ours it was read.
    pub(super) async fn time(&self) -> Result<(Duration, Instant, Instant), RedisError> {
        let before = Instant::now();
        let answer = self.link.ask(&redis::cmd("TIME")).await?;
        let after = Instant::now();
        let time: Result<(u64, u64), _> = redis::FromRedisValue::from_redis_value(answer);
        let (seconds, micros) = time.map_err(|error| CallError::Answer(error.to_string()))?;
        Ok((Duration::from_secs(seconds) + Duration::from_micros(micros), before, after))
    }
}

async fn release_by_itself(
    exchange: &mut Exchange<'_>,
    node_release: &NodeRelease,
    which: &VersionMatch,
) -> Result<bool, RedisError> {
    let mut version = which.version().to_vec();
    for _ in 0..TRIES {
        exchange.restart_limit();
        match exchange.run(&script::RELEASE, &node_release.call(&version)).await? {
            Value::BulkString(now) if which.is_latest() => version = now,
            Value::BulkString(_) => return Ok(false),
            answer => return Ok(answer::of_release(&answer)? == Released::Done),
        }
    }
    Err(RedisError::KeptChanging(TRIES))
}

/// The id of the latest renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version(Arc<[u8]>);

/// The version that a release applies to.
#[derive(Clone, Debug)]
pub(super) enum VersionMatch {
    /// Any version: no other process knows the owner.
    Any,
    /// The current version, starting from the last known one. A late request does nothing to a newer version.
    Latest(Version),
    /// Only this version.
    Only(Version),
}

impl Version {
    /// The grant itself.
    pub(super) fn first() -> Self {
        Self(Arc::from(*b"-"))
    }

    /// The next renewal, on all nodes.
    pub(super) fn next() -> Self {
        Self(Arc::from(OwnerId::random().to_hex().into_bytes()))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl VersionMatch {
    pub(super) fn version(&self) -> &[u8] {
        match self {
            Self::Any => b"",
            Self::Latest(version) | Self::Only(version) => version.as_bytes(),
        }
    }

    pub(super) fn is_latest(&self) -> bool {
        matches!(self, Self::Latest(_))
    }
}
