//! The state that all clones and leases of a store share, and the calls that they make.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::Cmd;

use super::{
    answer::{self, Answer, Downgraded, Released, Renewed, Stamp},
    batch::BatchCall,
    config::{Config, Servers, endpoint},
    dial::{Dial, listener},
    error::{CallError, RedisError},
    format::{self, Keys, LockState},
    handshake::{Handshake, InfoCheck},
    info::Info,
    inspect::TRIES,
    link::Link,
    replicas::Replicas,
    script::{self, Script},
    timing::{POLL, PROVISIONAL, QUEUE_TTL, millis, next_tick},
};
use crate::{
    Activity, ErrorKind, HolderInfo, LockName, OwnerId, Result, Share, Ttl,
    clock::Instant,
    net::error::{At, StoreError},
    runtime::rng,
    spi::{
        Request, no_downgrade, not_held,
        terms::{Terms, lost_unless},
        waiters::Waiters,
    },
};

/// The shortest time limit of a renewal.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(100);

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct RedisClient {
    pub(super) config: Config,
    /// The server as messages name it.
    pub(super) endpoint: String,
    pub(super) link: Arc<Link>,
    pub(super) replicas: Option<Replicas>,
    pub(super) waiters: Arc<Waiters>,
    channel: String,
    flags: String,
    is_cluster: bool,
    /// Whether one server was named that is a node of a cluster.
    is_shard: Arc<AtomicBool>,
    /// Whether the user is known to have all rights that a holder needs.
    may_hold: AtomicBool,
}

impl RedisClient {
    pub(super) fn new(config: Config) -> Result<Self, RedisError> {
        let dial = Dial::new(&config)?;
        let waiters = Arc::new(Waiters::default());
        let channel = format!("{}:waiter:{}", config.space, OwnerId::random().to_hex());
        let endpoint = endpoint(&config.servers);
        let is_named = matches!(config.servers, Servers::One(_) | Servers::Socket(_));
        let is_shard = Arc::<AtomicBool>::default();
        let handshake = Handshake {
            subscription: Some((listener(&waiters), channel.clone())),
            check_info: Some(check_info(endpoint.clone(), is_named, Arc::clone(&is_shard))),
            reads_settings: false,
            probe: None,
            loads: Vec::new(),
        };
        let replicas =
            (config.replicas > 0).then(|| Replicas::new(&dial, config.replicas, config.call_limit));
        Ok(Self {
            endpoint,
            is_cluster: dial.is_cluster(),
            flags: flags(&config, dial.is_cluster()),
            link: Link::new(dial, handshake, config.call_limit),
            replicas,
            waiters,
            channel,
            config,
            is_shard,
            may_hold: AtomicBool::default(),
        })
    }

    /// Refuses a single node of a larger cluster, which has only some of the locks. Skipped if the user may not ask.
    pub(super) async fn check_it_has_all_slots(&self) -> Result<(), RedisError> {
        if !self.is_shard.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.link.ask(redis::cmd("CLUSTER").arg("INFO")).await {
            Ok(report) if Info::of(&report).is_one_of_several() => {
                Err(CallError::Config(self.config.advice_for_cluster()).into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn keys(&self, name: &LockName) -> Result<Keys> {
        if self.is_cluster && self.config.format.is_foreign() && format::has_braces(name) {
            return Err(RedisError::Braces(name.clone()).at(&self.endpoint));
        }
        Ok(Keys::of(self.config.format, &self.config.space, name))
    }

    /// A call with the arguments that every script starts with.
    pub(super) fn call(&self, script: &Script, keys: &[&str], owner: &[u8]) -> Cmd {
        let mut call = script.call(keys);
        call.arg(owner).arg(millis(PROVISIONAL)).arg(&self.flags);
        call
    }

    fn call_of(&self, script: &Script, keys: &[&str], owner: OwnerId) -> Cmd {
        self.call(script, keys, &self.config.format.owner(owner))
    }

    /// One request for the lock. A waiting request that is refused joins the queue.
    pub(super) async fn ask(
        &self,
        keys: &Keys,
        request: &Request,
        (asked, waits): (Instant, bool),
    ) -> Result<Answer> {
        if waits && self.replicas.is_some() {
            // The request takes another connection, but only this one receives notifications.
            let listens = Box::pin(self.link.connection_within(self.link.limit())).await;
            listens.at(&self.endpoint)?;
        }
        let may_hold = self.may_hold.load(Ordering::Relaxed);
        let is_exclusive = request.share().is_exclusive();
        let script: &Script = if is_exclusive { &script::ACQUIRE } else { &script::ACQUIRE_SHARE };
        let call = || {
            let mut call = self.call_to_acquire(script, keys, request, (asked, waits));
            if !may_hold {
                call.arg("?");
            }
            call
        };
        let mut deadline = asked;
        let answer = match &self.replicas {
            Some(replicas) => Box::pin(replicas.run(script, call, answer::is_grant, &mut deadline))
                .await
                .and_then(answer::of_acquire),
            None => {
                let batched = (may_hold && is_exclusive).then_some(request);
                self.acquire_batched(keys, batched, (script, call), &mut deadline).await
            }
        };
        if !may_hold && answer.is_ok() {
            self.may_hold.store(true, Ordering::Relaxed);
        }
        answer.at(&self.endpoint).map_err(|error| error.with_deadline(deadline))
    }

    fn call_to_acquire(
        &self,
        script: &Script,
        keys: &Keys,
        request: &Request,
        (asked, waits): (Instant, bool),
    ) -> Cmd {
        let mut call = self.call_of(script, &keys.all(), request.owner());
        call.arg(millis(request.ttl().get()))
            .arg(self.config.format.details_with(request.share(), request.identity()))
            .arg(if waits { self.channel.as_str() } else { "" })
            .arg(millis(QUEUE_TTL))
            .arg(millis(next_tick()))
            .arg(millis(rng::jitter(POLL)))
            .arg(asked.as_nanos());
        call
    }

    /// Tries `batched` in a batch first, which can take a free lock as a whole. Sets `deadline` to that of the last request.
    async fn acquire_batched(
        &self,
        keys: &Keys,
        batched: Option<&Request>,
        (script, call): (&Script, impl Fn() -> Cmd),
        deadline: &mut Instant,
    ) -> Result<Answer, RedisError> {
        let mut exchange = self.link.exchange(self.link.limit()).await?;
        if let Some(request) = batched {
            let batch_call = || {
                let format = &self.config.format;
                let terms = (millis(request.ttl().get()), format.details(request.identity()));
                BatchCall::take(&keys.first_two(), terms, &format.owner(request.owner()))
            };
            *deadline = exchange.deadline();
            if let Some(since @ 1..) = exchange.ask_in_batch(batch_call).await? {
                return Ok(Answer::Granted(Stamp { since, ends: 0 }));
            }
        }
        *deadline = exchange.deadline();
        answer::of_acquire(exchange.run_in_time(script, call).await?)
    }

    /// The time limit of a guard's renewal. After two timeouts there is time for a third attempt, on a new connection.
    pub(super) fn renewal_limit(&self, ttl: Ttl) -> Duration {
        (ttl.get() / 6).max(RENEWAL_LIMIT_MIN).min(self.link.limit())
    }

    /// Returns the new end, by the server's clock, and the lease's share. Unless `since` is 0, only the grant with that start is
    /// renewed. The share of the terms only saves a call.
    pub(super) async fn renew(
        &self,
        terms: &Terms,
        since: u64,
        limit: Duration,
    ) -> Result<(u64, Share)> {
        let Terms { ref name, owner, ttl, .. } = *terms;
        let (keys, renewal) = (self.keys(name)?, (millis(ttl.get()), since));
        let mut renewed = Ok(Renewed::IsShared);
        if terms.share.is_exclusive() {
            renewed = self.renew_batched(&keys, owner, renewal, limit).await;
        }
        if matches!(renewed, Ok(Renewed::IsShared)) {
            renewed = Box::pin(self.renew_share(&keys, owner, renewal, limit)).await;
        }
        match renewed.at(&self.endpoint)? {
            Renewed::Until(ends, share) => Ok((ends, share)),
            Renewed::NotHeld | Renewed::IsShared => Err(not_held(name)),
        }
    }

    /// Renews whichever grant the owner has.
    ///
    /// A script does not repeat this call, so it has the whole time limit. But a lock server makes it for a guard, which waits
    /// three tenths of its TTL at most. So a silent connection is replaced after a quarter of the TTL, and the renewal is sent again
    /// if the call has not ended by then.
    pub(super) async fn renew_by_id(&self, terms: &Terms) -> Result<(u64, Share)> {
        let renew = || self.renew(terms, 0, self.link.limit());
        let again = async {
            self.link.time_out_each((terms.ttl.get() / 8).max(RENEWAL_LIMIT_MIN)).await;
            let answer = Box::pin(renew()).await;
            let is_known =
                answer.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Lost);
            is_known.then_some(answer)
        };
        tokio::select! {
            biased;
            answer = renew() => answer,
            Some(answer) = again => answer,
        }
    }

    async fn renew_share(
        &self,
        keys: &Keys,
        owner: OwnerId,
        (ttl_ms, since): (u64, u64),
        limit: Duration,
    ) -> Result<Renewed, RedisError> {
        let mut call = self.call_of(&script::RENEW_SHARE, &keys.all(), owner);
        call.arg(ttl_ms).arg(since);
        answer::of_renew(&self.link.run_within(limit, &script::RENEW_SHARE, &call).await?)
    }

    async fn renew_batched(
        &self,
        keys: &Keys,
        owner: OwnerId,
        (ttl_ms, since): (u64, u64),
        limit: Duration,
    ) -> Result<Renewed, RedisError> {
        let mut exchange = self.link.exchange(limit).await?;
        let batch_call = || {
            let mut head = self.config.format.owner(owner);
            head.push(b' ');
            if since > 0 && !self.config.format.is_foreign() {
                head.extend(format!("{since} ").bytes());
            }
            BatchCall::renew(&script::RENEW_MANY, &keys.lock(), ttl_ms, head)
        };
        if let Some(ends @ 1..) = exchange.ask_in_batch(batch_call).await? {
            return Ok(Renewed::Until(ends, Share::Exclusive));
        }
        let mut call = self.call_of(&script::RENEW, &keys.lock(), owner);
        call.arg(ttl_ms).arg(since);
        answer::of_renew(&exchange.run(&script::RENEW, &call).await?)
    }

    /// Releases the lease, even if another process has renewed it.
    ///
    /// Each request names the end that was seen last: one that comes late does nothing to a lease that was renewed since.
    pub(super) async fn release(
        &self,
        name: &LockName,
        owner: OwnerId,
        ends: &mut u64,
    ) -> Result<()> {
        let keys = self.keys(name)?;
        for _ in 0..TRIES {
            match self.release_once(&keys, owner, Some(*ends)).await.at(&self.endpoint)? {
                Released::Done => return Ok(()),
                Released::NotHeld => return Err(not_held(name)),
                Released::Ends(other) => *ends = other,
            }
        }
        Err(RedisError::KeptChanging(TRIES).at(&self.endpoint))
    }

    /// Releases the lease if it has this end. `None`: whatever its end, which spares the server a look at its clock.
    pub(super) async fn release_once(
        &self,
        keys: &Keys,
        owner: OwnerId,
        ends: Option<u64>,
    ) -> Result<Released, RedisError> {
        let mut exchange = self.link.exchange(self.link.limit()).await?;
        let owner = self.config.format.owner(owner);
        let batch_call =
            || BatchCall::release(&script::RELEASE_MANY, keys, &self.flags, (&owner, ends));
        // Without a known end, the single script must report it first.
        if ends != Some(0)
            && let Some(1..) = exchange.ask_in_batch(batch_call).await?
        {
            return Ok(Released::Done);
        }
        let mut call = self.call(&script::RELEASE, &keys.all(), &owner);
        answer::of_release(&exchange.run(&script::RELEASE, call.arg(ends)).await?)
    }

    /// Removes the owner's lease or queue entry unconditionally: no other process knows this owner. False: it did not
    /// hold the lock.
    pub(super) async fn take_back(&self, keys: &Keys, owner: OwnerId) -> Result<bool> {
        self.release_at_once(keys, owner, None).await
    }

    /// Removes only the owner's queue entry, since no lease ends at 0.
    pub(super) async fn leave_queue(&self, keys: &Keys, owner: OwnerId) -> Result<bool> {
        self.release_at_once(keys, owner, Some(0)).await
    }

    async fn release_at_once(
        &self,
        keys: &Keys,
        owner: OwnerId,
        ends: Option<u64>,
    ) -> Result<bool> {
        let mut call = self.call_of(&script::RELEASE, &keys.all(), owner);
        let answer = self.link.run_at_once(&script::RELEASE, call.arg(ends)).await;
        let released = answer.and_then(|answer| answer::of_release(&answer));
        Ok(released.at(&self.endpoint)? == Released::Done)
    }

    pub(super) async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let call = self.call_of(&script::DOWNGRADE, &self.keys(name)?.all(), owner);
        let answer = self.link.run(&script::DOWNGRADE, &call).await;
        match answer.and_then(|answer| answer::of_downgrade(&answer)).at(&self.endpoint)? {
            Downgraded::Done => Ok(()),
            Downgraded::NotHeld => Err(not_held(name)),
            Downgraded::HasPermits => Err(no_downgrade(name)),
        }
    }

    pub(super) async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let holders = self.holders(name, Share::HOLDERS_MAX).await?;
        let details = format::details_of(self.config.format, &holders, owner, activity)
            .ok_or_else(|| not_held(name))?;
        let mut call = self.call_of(&script::DETAILS, &self.keys(name)?.all(), owner);
        let answer = self.link.run(&script::DETAILS, call.arg(details)).await;
        lost_unless(answer.and_then(|answer| answer::of_change(&answer)).at(&self.endpoint)?, name)
    }

    pub(super) async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        Ok(self.holders(name, 1).await?.pop())
    }

    /// The first `count` holders.
    pub(super) async fn holders(&self, name: &LockName, count: u32) -> Result<Vec<HolderInfo>> {
        let answer =
            self.link.run(&script::HOLDER, &self.call_to_read(&self.keys(name)?, count)).await;
        self.seen(name, answer.and_then(answer::of_holders))
    }

    /// A call that reads the first `count` holders. The script derives the shares' keys from the lock's key. In a foreign format
    /// that key lacks our prefix, so the call names the queue's key too.
    pub(super) fn call_to_read(&self, keys: &Keys, count: u32) -> Cmd {
        let mut call = match self.config.format.is_foreign() {
            true => self.call(&script::HOLDER, &keys.all(), b""),
            false => self.call(&script::HOLDER, &keys.lock(), b""),
        };
        call.arg(count);
        call
    }

    pub(super) fn seen(
        &self,
        name: &LockName,
        seen: Result<Vec<LockState>, RedisError>,
    ) -> Result<Vec<HolderInfo>> {
        let seen = seen.at(&self.endpoint)?;
        Ok(seen.iter().filter_map(|seen| format::holder(self.config.format, name, seen)).collect())
    }
}

/// Warns about a server that may forget locks. Refuses a replica that the URL names directly.
fn check_info(endpoint: String, is_named: bool, is_shard: Arc<AtomicBool>) -> InfoCheck {
    Arc::new(move |info| {
        is_shard.store(is_named && info.is_shard(), Ordering::Relaxed);
        info.warn(&endpoint);
        if is_named && info.is_replica() { Err(RedisError::Replica) } else { Ok(()) }
    })
}

/// The flags for `lua/queue.lua`.
fn flags(config: &Config, is_cluster: bool) -> String {
    let flags = [('f', config.format.is_foreign()), ('o', config.overtakes), ('c', is_cluster)];
    flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
}
