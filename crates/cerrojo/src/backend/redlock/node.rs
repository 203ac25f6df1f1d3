//! One node: a server of the `redis` backend, asked for its vote alone.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, Value};

use super::{
    quarantine::Register,
    script,
    version::{Version, Which},
};
use crate::{
    backend::redis::{
        answer::{self, Answer, GivenBack, Refusal},
        batch::{Errand, What},
        breaking::{Breaking, TRIES},
        error::RedisError,
        format::{Keys, Seen},
        link::{Link, Numbered, Turn},
        scan, script as single,
        timing::{PLACE, millis},
    },
    clock::Instant,
};

/// The time limit of a node whose last call timed out. A client that waits for its vote blocks all others, so a stalled
/// node may cost the full limit only once.
const SILENT_LIMIT: Duration = Duration::from_millis(50);

/// A connection to one node, and its number among them.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) place: Arc<str>,
    pub(super) link: Arc<Link>,
    pub(super) number: usize,
    register: Arc<Register>,
    /// Whether the user is known to have all rights that a holder needs: the script of acquire looks at them.
    may_hold: AtomicBool,
}

/// A request for a vote.
#[derive(Debug)]
pub(super) struct Ask {
    pub(super) keys: Keys,
    pub(super) owner: Vec<u8>,
    /// The holder's identity; empty in a foreign format.
    pub(super) details: Vec<u8>,
    pub(super) ttl_ms: u64,
    /// The waiter's id and its channel. Both are empty if the request does not wait.
    pub(super) place: (Vec<u8>, String),
}

/// A release on one node.
#[derive(Debug)]
pub(super) struct Withdrawal {
    pub(super) keys: Keys,
    pub(super) owner: Vec<u8>,
    /// The queue entry to remove; empty to keep it.
    pub(super) place: Vec<u8>,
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
}

/// How a node votes on an acquisition.
#[derive(Debug)]
pub(super) enum Vote {
    Acquired,
    Conflicted(Seen),
    Failed(Reason),
}

/// Why a node did not vote.
#[derive(Debug)]
pub(super) enum Reason {
    Error(RedisError),
    QuarantinedUntil(Instant),
}

impl Ask {
    fn errand(&self) -> Errand {
        let errand = Errand::new(What::Take, self.keys.first_two(), &self.owner);
        errand.with(&self.details, self.ttl_ms)
    }

    fn call(&self) -> Cmd {
        let (place, channel) = &self.place;
        let mut call = script::call(&script::ACQUIRE, &self.keys, &self.owner);
        call.arg(self.ttl_ms).arg(&self.details).arg(place).arg(channel);
        call.arg(millis(PLACE)).arg("?");
        call
    }
}

impl Withdrawal {
    fn errand(&self, version: &[u8]) -> Errand {
        Errand::new(What::GiveBack, self.keys.first_two(), &self.owner).with(version, &self.place)
    }

    fn call(&self, version: &[u8]) -> Cmd {
        let mut call = script::call(&script::RELEASE, &self.keys, &self.owner);
        call.arg(&self.place).arg(self.then).arg(version);
        call
    }
}

impl Renewal {
    fn errand(&self) -> Errand {
        let errand = Errand::new(What::Renew, self.keys.first_two(), &self.owner);
        errand.with(self.version.as_bytes(), self.ttl_ms)
    }

    fn call(&self) -> Cmd {
        let mut call = script::call(&script::RENEW, &self.keys, &self.owner);
        call.arg(self.ttl_ms).arg(self.version.as_bytes());
        call
    }
}

impl Node {
    pub(super) fn new(
        place: String,
        link: Arc<Link>,
        number: usize,
        register: &Arc<Register>,
    ) -> Self {
        let (register, may_hold) = (Arc::clone(register), AtomicBool::default());
        Self { place: place.into(), link, number, register, may_hold }
    }

    /// A node in quarantine is not asked.
    ///
    /// A free lock goes to the first command. The script runs only after a refusal or on first use: it reports the
    /// holder and joins the queue.
    pub(super) async fn acquire(&self, limit: Duration, ask: &Ask) -> Vote {
        // A reconnect may reveal a restart. So connect first, and use only this connection.
        let (on, limit) = match self.connected_within(limit).await {
            Ok(connected) => connected,
            Err(error) => return Vote::Failed(Reason::Error(error)),
        };
        self.look_if_due();
        if let Some(until) = self.register.quarantined_until(self.number) {
            return Vote::Failed(Reason::QuarantinedUntil(until));
        }
        let may_hold = self.may_hold.load(Ordering::Relaxed);
        let mut turn = self.link.turn_on(on, (limit, Instant::now() + limit));
        if may_hold {
            match self.take_if_free(&mut turn, ask).await {
                Ok(true) => return Vote::Acquired,
                Ok(false) => turn.begin_anew(),
                Err(error) => return Vote::Failed(Reason::Error(error)),
            }
        }
        let answer = turn.run(&script::ACQUIRE, &ask.call()).await;
        if !may_hold && answer.is_ok() {
            self.may_hold.store(true, Ordering::Relaxed);
        }
        match answer.and_then(answer::of_acquire) {
            Ok(Answer::Granted(_)) => Vote::Acquired,
            Ok(Answer::Refused(Refusal { seen: Some(seen), .. })) => Vote::Conflicted(seen),
            Ok(Answer::Refused(_)) => {
                Vote::Failed(Reason::Error(RedisError::Answer("refused by nobody".to_owned())))
            }
            Err(error) => Vote::Failed(Reason::Error(error)),
        }
    }

    async fn take_if_free(&self, turn: &mut Turn<'_>, ask: &Ask) -> Result<bool, RedisError> {
        if let Some(since) = turn.ask_together(&script::TOGETHER, || ask.errand()).await? {
            return Ok(since > 0);
        }
        match turn.ask(&self.take(ask)).await {
            Ok(answer) => Ok(answer != Value::Nil),
            // A queued waiter may get the lock even with full memory. The script decides.
            Err(error) if error.is_full() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Takes the lock if it is free.
    fn take(&self, ask: &Ask) -> Cmd {
        let mut value = ask.owner.clone();
        if !ask.details.is_empty() {
            let since = self.register.time_of(self.number).as_millis();
            value.extend(format!(" {since} ").bytes());
            value.extend(&ask.details);
        }
        let [key, _] = ask.keys.first_two();
        let mut command = Cmd::with_capacity(6, value.len() + key.len() + 32);
        command.arg("SET").arg(key).arg(value).arg("NX").arg("PX").arg(ask.ttl_ms);
        command
    }

    /// The connection, and how long it is given to vote on it.
    async fn connected_within(&self, limit: Duration) -> Result<(Numbered, Duration), RedisError> {
        if self.link.is_silent() {
            return Ok((self.link.connected_now()?, limit.min(SILENT_LIMIT)));
        }
        Ok((self.link.connection_within(limit).await?, limit))
    }

    /// Checks a node in use from time to time, in a task.
    fn look_if_due(&self) {
        if self.register.is_look_due(self.number) {
            let link = Arc::clone(&self.link);
            tokio::spawn(async move { link.look_again().await });
        }
    }

    /// Restores a running lease on this node, even in quarantine. True: it was written.
    pub(super) async fn put_back(&self, limit: Duration, ask: &Ask) -> Result<bool, RedisError> {
        Ok(self.link.ask_within(limit, &self.take(ask)).await? != Value::Nil)
    }

    pub(super) async fn renew(
        &self,
        limit: Duration,
        renewal: &Renewal,
    ) -> Result<bool, RedisError> {
        self.look_if_due();
        let mut turn = self.link.turn(limit).await?;
        if let Some(1..) = turn.ask_together(&script::TOGETHER, || renewal.errand()).await? {
            return Ok(true);
        }
        turn.begin_anew();
        Ok(answer::of_renew(&turn.run(&script::RENEW, &renewal.call()).await?)?.is_some())
    }

    /// False: the owner does not hold the lock here, or has renewed it since.
    pub(super) async fn release(
        &self,
        limit: Duration,
        withdrawal: &Withdrawal,
        which: &Which,
    ) -> Result<bool, RedisError> {
        let mut turn = self.link.turn(limit).await?;
        let errand = || withdrawal.errand(which.version());
        // The script for many always calls the first waiter.
        if withdrawal.then == "call"
            && turn.ask_together(&script::TOGETHER, errand).await? == Some(1)
        {
            return Ok(true);
        }
        release_by_itself(&mut turn, withdrawal, which).await
    }

    pub(super) async fn look(
        &self,
        limit: Duration,
        call: &Cmd,
    ) -> Result<Option<Seen>, RedisError> {
        answer::of_look(self.link.run_within(limit, &single::HOLDER, call).await?)
    }

    /// Takes the lock from one of these owners, if one has it here.
    pub(super) async fn take_away(
        &self,
        limit: Duration,
        breaking: &Breaking,
        owners: &[Vec<u8>],
    ) -> Result<Option<Seen>, RedisError> {
        let is_meant = |seen: &Seen| owners.iter().any(|owner| seen.value.starts_with(owner));
        breaking.of(&self.link, limit, is_meant).await
    }

    pub(super) async fn names(&self, pattern: &str) -> Result<Vec<String>, RedisError> {
        scan::keys(&self.link, pattern).await
    }

    /// The node's wall clock, and between which instants of ours it was read.
    pub(super) async fn time(&self) -> Result<(Duration, Instant, Instant), RedisError> {
        let before = Instant::now();
        let answer = self.link.ask(&redis::cmd("TIME")).await?;
        let after = Instant::now();
        let time: Result<(u64, u64), _> = redis::FromRedisValue::from_redis_value(answer);
        let (seconds, micros) = time.map_err(|error| RedisError::Answer(error.to_string()))?;
        Ok((Duration::from_secs(seconds) + Duration::from_micros(micros), before, after))
    }
}

async fn release_by_itself(
    turn: &mut Turn<'_>,
    withdrawal: &Withdrawal,
    which: &Which,
) -> Result<bool, RedisError> {
    let mut version = which.version().to_vec();
    for _ in 0..TRIES {
        turn.begin_anew();
        match turn.run(&script::RELEASE, &withdrawal.call(&version)).await? {
            Value::BulkString(now) if which.is_latest() => version = now,
            Value::BulkString(_) => return Ok(false),
            answer => return Ok(answer::of_release(&answer)? == GivenBack::Done),
        }
    }
    Err(RedisError::Restless(TRIES))
}
