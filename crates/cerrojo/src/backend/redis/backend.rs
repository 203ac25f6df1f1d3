//! Redis as a backend.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, Value};

use super::{
    answer::{self, Answer, GivenBack, Stamp},
    breaking::{Breaking, TRIES},
    config::{Builder, Config, Servers},
    dial::Dial,
    ear::ear,
    error::RedisError,
    format::{self, Keys, Seen},
    info::Info,
    lease::RedisLease,
    link::{Greeting, Inspects, Link},
    replicas::Replicas,
    scan,
    script::{self, Script},
    together::{Errand, What},
};
use crate::{
    HolderInfo, LockName, OwnerId, Result, Ttl,
    clock::Instant,
    kit::{
        error::{At, StoreError},
        lease::{Terms, lost_unless},
        line::{Waiters, Yours},
    },
    runtime::rng,
    spi::{Acquired, Backend, Break, Inspect, Refusal, Request, not_held},
};

/// The provisional TTL of a handed-over lock, until the waiter renews it.
pub(in crate::backend) const PROVISIONAL: Duration = Duration::from_secs(2);
/// How long a waiter goes without a notification before it asks again.
pub const TICK: Duration = Duration::from_secs(10);
/// How long a waiter stays in the queue without a heartbeat.
pub(in crate::backend) const PLACE: Duration = Duration::from_secs(30);
/// As [`TICK`], for the first waiter in a foreign format, where a release sends no notification.
pub(in crate::backend) const POLL: Duration = Duration::from_millis(50);

/// The shortest time limit of a renewal.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(100);

/// Locks on one logical Redis server. Clones share one connection.
#[derive(Clone, Debug)]
pub struct Redis {
    inner: Arc<Inner>,
}

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct Inner {
    config: Config,
    /// The server as messages name it.
    pub(super) place: String,
    link: Arc<Link>,
    replicas: Option<Replicas>,
    waiters: Arc<Waiters>,
    channel: String,
    flags: String,
    is_cluster: bool,
    /// Whether one server was named that is a node of a cluster.
    is_shard: Arc<AtomicBool>,
    /// Whether the user is known to have all rights that a holder needs.
    may_hold: AtomicBool,
}

impl Inner {
    fn new(config: Config) -> Result<Self, RedisError> {
        let dial = Dial::new(&config)?;
        let waiters = Arc::new(Waiters::default());
        let channel = format!("{}:waiter:{}", config.space, OwnerId::random().to_hex());
        let place = place(&config.servers);
        let is_named = matches!(config.servers, Servers::One(_) | Servers::Socket(_));
        let is_shard = Arc::<AtomicBool>::default();
        let greeting = Greeting {
            hears: Some((ear(&waiters), channel.clone())),
            inspects: Some(inspects(place.clone(), is_named, Arc::clone(&is_shard))),
            asks_settings: false,
            asks: None,
            loads: Vec::new(),
        };
        let replicas =
            (config.replicas > 0).then(|| Replicas::new(&dial, config.replicas, config.call_limit));
        Ok(Self {
            place,
            is_cluster: dial.is_cluster(),
            flags: flags(&config, dial.is_cluster()),
            link: Link::new(dial, greeting, config.call_limit),
            replicas,
            waiters,
            channel,
            config,
            is_shard,
            may_hold: AtomicBool::default(),
        })
    }

    /// Refuses a single node of a larger cluster, which has only some of the locks. Skipped if the user may not ask.
    async fn check_it_has_all_slots(&self) -> Result<(), RedisError> {
        if !self.is_shard.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.link.ask(redis::cmd("CLUSTER").arg("INFO")).await {
            Ok(told) if Info::of(&told).is_one_of_several() => {
                Err(RedisError::Config(self.config.advice_for_cluster()))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn keys(&self, name: &LockName) -> Result<Keys> {
        if self.is_cluster && self.config.format.is_foreign() && format::has_braces(name) {
            return Err(RedisError::Braces(name.clone()).at(&self.place));
        }
        Ok(Keys::of(self.config.format, &self.config.space, name))
    }

    /// A call with the arguments that every script starts with.
    fn call(&self, script: &Script, keys: &[&str], owner: &[u8]) -> Cmd {
        let mut call = script.call(keys);
        call.arg(owner).arg(millis(PROVISIONAL)).arg(&self.flags);
        call
    }

    fn call_of(&self, script: &Script, keys: &[&str], owner: OwnerId) -> Cmd {
        self.call(script, keys, &self.config.format.owner(owner))
    }

    async fn run(&self, script: &Script, call: &Cmd) -> Result<Value> {
        self.link.run(script, call).await.at(&self.place)
    }

    /// One request for the lock. A waiting request that is refused joins the queue.
    async fn ask(
        &self,
        keys: &Keys,
        request: &Request,
        (asked, waits): (Instant, bool),
    ) -> Result<Answer> {
        let may_hold = self.may_hold.load(Ordering::Relaxed);
        let call = || {
            let mut call = self.call_to_acquire(keys, request, (asked, waits));
            if !may_hold {
                call.arg("?");
            }
            call
        };
        let answer = match &self.replicas {
            Some(replicas) => Box::pin(replicas.run(&script::ACQUIRE, &call(), answer::is_grant))
                .await
                .and_then(answer::of_acquire),
            None => self.ask_among_others(keys, request, (may_hold, call)).await,
        };
        if !may_hold && answer.is_ok() {
            self.may_hold.store(true, Ordering::Relaxed);
        }
        answer.at(&self.place)
    }

    fn call_to_acquire(
        &self,
        keys: &Keys,
        request: &Request,
        (asked, waits): (Instant, bool),
    ) -> Cmd {
        let mut call = self.call_of(&script::ACQUIRE, &keys.all(), request.owner());
        call.arg(millis(request.ttl().get()))
            .arg(self.config.format.details(request.identity()))
            .arg(if waits { self.channel.as_str() } else { "" })
            .arg(millis(PLACE))
            .arg(millis(rng::jitter(TICK)))
            .arg(millis(rng::jitter(POLL)))
            .arg(asked.as_nanos());
        call
    }

    /// Tries a batch first, which can take a free lock.
    async fn ask_among_others(
        &self,
        keys: &Keys,
        request: &Request,
        (may_hold, call): (bool, impl Fn() -> Cmd),
    ) -> Result<Answer, RedisError> {
        let mut turn = self.link.turn(self.link.limit()).await?;
        let errand = || {
            let owner = self.config.format.owner(request.owner());
            let errand = Errand::new(What::Take, keys.first_two(), &owner);
            errand.with(self.config.format.details(request.identity()), millis(request.ttl().get()))
        };
        if may_hold {
            match turn.ask_together(&script::TOGETHER, errand).await? {
                Some(since @ 1..) => return Ok(Answer::Granted(Stamp { since, ends: 0 })),
                Some(0) => turn.begin_anew(),
                None => {}
            }
        }
        answer::of_acquire(turn.run(&script::ACQUIRE, &call()).await?)
    }

    /// Returns the new end, by the server's clock. Unless `since` is 0, only the grant with that start is renewed.
    pub(super) async fn renew(&self, terms: &Terms, since: u64) -> Result<u64> {
        let Terms { ref name, owner, ttl, .. } = *terms;
        let (keys, ttl_ms) = (self.keys(name)?, millis(ttl.get()));
        let renewed = self.renew_among_others(&keys, owner, (ttl_ms, since), limit_of(ttl)).await;
        renewed.at(&self.place)?.ok_or_else(|| not_held(name))
    }

    async fn renew_among_others(
        &self,
        keys: &Keys,
        owner: OwnerId,
        (ttl_ms, since): (u64, u64),
        limit: Duration,
    ) -> Result<Option<u64>, RedisError> {
        let mut turn = self.link.turn(limit.min(self.link.limit())).await?;
        let errand = || {
            let mut head = self.config.format.owner(owner);
            head.push(b' ');
            if since > 0 && !self.config.format.is_foreign() {
                head.extend(format!("{since} ").bytes());
            }
            Errand::new(What::Renew, keys.first_two(), &head).with("", ttl_ms)
        };
        match turn.ask_together(&script::TOGETHER, errand).await? {
            Some(ends @ 1..) => return Ok(Some(ends)),
            Some(0) => turn.begin_anew(),
            None => {}
        }
        let mut call = self.call_of(&script::RENEW, &keys.lock(), owner);
        call.arg(ttl_ms).arg(since);
        answer::of_renew(&turn.run(&script::RENEW, &call).await?)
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
            match self.release_once(&keys, owner, *ends).await.at(&self.place)? {
                GivenBack::Done => return Ok(()),
                GivenBack::NotHeld => return Err(not_held(name)),
                GivenBack::Ends(other) => *ends = other,
            }
        }
        Err(RedisError::Restless(TRIES).at(&self.place))
    }

    /// Releases the lease if it has this end.
    pub(super) async fn release_once(
        &self,
        keys: &Keys,
        owner: OwnerId,
        ends: u64,
    ) -> Result<GivenBack, RedisError> {
        let mut turn = self.link.turn(self.link.limit()).await?;
        let errand = || {
            let head = self.config.format.owner(owner);
            Errand::new(What::GiveBack, keys.first_two(), &head).with(ends, &self.flags)
        };
        // Without a known end, the single script must report it first.
        if ends > 0 {
            match turn.ask_together(&script::TOGETHER, errand).await? {
                Some(1..) => return Ok(GivenBack::Done),
                Some(0) => turn.begin_anew(),
                None => {}
            }
        }
        let mut call = self.call_of(&script::RELEASE, &keys.all(), owner);
        call.arg(ends);
        answer::of_release(&turn.run(&script::RELEASE, &call).await?)
    }

    /// Removes the owner's lease or queue entry unconditionally: no other process knows this owner. False: it did not
    /// hold the lock.
    async fn take_back(&self, keys: &Keys, owner: OwnerId) -> Result<bool> {
        let mut call = self.call_of(&script::RELEASE, &keys.all(), owner);
        let answer = self.link.run_at_once(&script::RELEASE, call.arg("")).await;
        let given_back = answer.and_then(|answer| answer::of_release(&answer));
        Ok(given_back.at(&self.place)? == GivenBack::Done)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        let call = self.call(&script::HOLDER, &self.keys(name)?.lock(), b"");
        self.seen(name, answer::of_look(self.run(&script::HOLDER, &call).await?))
    }

    fn seen(
        &self,
        name: &LockName,
        seen: Result<Option<Seen>, RedisError>,
    ) -> Result<Option<HolderInfo>> {
        let seen = seen.at(&self.place)?;
        Ok(seen.and_then(|seen| format::holder(self.config.format, name, &seen)))
    }
}

impl Redis {
    /// Connects to the server that a URL names.
    ///
    /// * `redis://[user:password@]host[:port][/database]`, `rediss://...` with TLS;
    /// * `redis+unix:///path/to/socket`;
    /// * `redis+sentinel://[user:password@]host:port,host:port/MASTER[/database]`;
    /// * `redis+cluster://[user:password@]host:port,host:port`;
    ///
    /// each with options behind a question mark, which [`Redis::builder`] has too: `prefix`, `format`, `overtake=yes`,
    /// `replicas`, `call_limit_ms`; with TLS `ca`, `cert`, `key`; for Sentinel `sentinel_user`, `sentinel_password`. What
    /// has a meaning in a URL is percent-encoded.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for what will never work: a URL that is wrong, a server that does not
    /// let us in, is no Redis server, or is a replica. [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it
    /// cannot be reached now.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }

    pub(super) async fn open(config: Config) -> Result<Self> {
        let inner = Inner::new(config).map_err(RedisError::plain)?;
        inner.link.connection().await.map_err(|error| error.at_first(&inner.place))?;
        inner.check_it_has_all_slots().await.map_err(|error| error.at_first(&inner.place))?;
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn attempt(
        &self,
        keys: &Keys,
        request: &Request,
        waits: bool,
    ) -> Result<Result<RedisLease, answer::Refusal>> {
        let asked = Instant::now();
        Ok(match self.inner.ask(keys, request, (asked, waits)).await? {
            Answer::Refused(refusal) => Err(refusal),
            Answer::Granted(stamp) => {
                let stamp = stamp.with_ttl(millis(request.ttl().get()));
                Ok(self.lease(Terms::granted(request, asked), stamp))
            }
        })
    }

    fn lease(&self, terms: Terms, stamp: Stamp) -> RedisLease {
        RedisLease { store: Arc::clone(&self.inner), terms, stamp }
    }

    /// Waits in the store's queue until the lock is granted or the request ends.
    async fn wait_in_line(
        &self,
        keys: &Keys,
        request: &Request,
        mut refusal: answer::Refusal,
    ) -> Result<Acquired<RedisLease>> {
        let mut place = self.inner.waiters.enter(self.inner.config.format.owner(request.owner()));
        loop {
            place.ask_again_in(refusal.ask_again_in);
            match request.while_waiting(place.due()).await {
                // With `replicas`, the waiter asks again so that they acknowledge the grant.
                Some(Some(yours)) if self.inner.replicas.is_none() => {
                    let lease = self.lease(yours.terms(request), stamp_of(yours));
                    return Ok(Acquired::Granted(lease));
                }
                Some(_) => place.listen(),
                None => return Ok(self.give_up(keys, request, &refusal).await),
            }
            refusal = match self.attempt(keys, request, true).await? {
                Ok(lease) => return Ok(Acquired::Granted(lease)),
                Err(refusal) => refusal,
            };
        }
    }

    /// Leaves the queue. Reads the holder in the same round trip, since it may have changed.
    async fn give_up(
        &self,
        keys: &Keys,
        request: &Request,
        refusal: &answer::Refusal,
    ) -> Acquired<RedisLease> {
        if request.is_cancelled() {
            self.leave(keys, request).await;
            return self.refused(request, refusal);
        }
        match tokio::join!(self.leave(keys, request), self.inner.holder(request.name())) {
            ((), Ok(holder)) => Acquired::Refused(Refusal::by(holder)),
            ((), Err(_)) => self.refused(request, refusal),
        }
    }

    /// If this fails, the entry or a provisional grant expires by itself.
    async fn leave(&self, keys: &Keys, request: &Request) {
        if let Err(error) = self.inner.take_back(keys, request.owner()).await {
            tell!(debug, lock = %request.name(), %error, "could not leave the line");
        }
    }

    fn refused(&self, request: &Request, refusal: &answer::Refusal) -> Acquired<RedisLease> {
        let seen = refusal.seen.as_ref();
        let format = self.inner.config.format;
        let holder = seen.and_then(|seen| format::holder(format, request.name(), seen));
        Acquired::Refused(Refusal::by(holder))
    }
}

impl Backend for Redis {
    type Lease = RedisLease;

    fn kind(&self) -> &'static str {
        "redis"
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<RedisLease>> {
        let keys = self.inner.keys(request.name())?;
        let waits = request.is_waiting();
        match self.attempt(&keys, request, waits).await? {
            Ok(lease) => Ok(Acquired::Granted(lease)),
            // Boxed, to keep the future small for requests that do not wait.
            Err(refusal) if waits => Box::pin(self.wait_in_line(&keys, request, refusal)).await,
            Err(refusal) => Ok(self.refused(request, &refusal)),
        }
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lost_unless(self.inner.take_back(&self.inner.keys(name)?, owner).await?, name)
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<RedisLease> {
        let terms = Terms::new(name, owner, ttl, Instant::now());
        let ends = self.inner.renew(&terms, 0).await?;
        Ok(self.lease(terms, Stamp { ends, since: 0 }))
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Self::open(self.inner.config.clone()).await.map(Some)
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.release(name, owner, &mut 0).await
    }
}

impl Inspect for Redis {
    /// Walks through all keys of the database: a store of locks alone is quick to list.
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        let Inner { link, config: Config { format, space, .. }, place, .. } = &*self.inner;
        let pattern = format::pattern(*format, space);
        let keys = scan::keys(link, &pattern).await.at(place)?;
        let names = keys.iter().filter_map(|key| format::name_of(*format, space, key)).collect();
        scan::holders(self, names, after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.holder(name).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let (inner, keys) = (&self.inner, self.inner.keys(name)?);
        let look = inner.call(&script::HOLDER, &keys.lock(), b"");
        let take = inner.call(&script::BREAK, &keys.all(), b"");
        let breaking = Breaking::new(look, take, inner.config.format, when);
        let was = inner.seen(name, breaking.of(&inner.link, inner.link.limit(), |_| true).await)?;
        Ok(was.map(|holder| HolderInfo { broken: true, ..holder }))
    }

    /// There is never anything to remove: all that a lock leaves has an expiry.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}

/// Warns about a server that may forget locks. Refuses a replica that the URL names directly.
fn inspects(place: String, is_named: bool, is_shard: Arc<AtomicBool>) -> Inspects {
    Arc::new(move |info| {
        is_shard.store(is_named && info.is_shard(), Ordering::Relaxed);
        info.warn(&place);
        if is_named && info.is_replica() { Err(RedisError::Replica) } else { Ok(()) }
    })
}

/// A hand-over says when it ends, unless a client of an earlier version has made it.
fn stamp_of(yours: Yours) -> Stamp {
    let ends = yours.number.unwrap_or(0);
    Stamp { ends, since: ends.saturating_sub(millis(yours.ttl)) }
}

/// The time limit of a renewal. After two timeouts there is time for a third attempt, on a new connection.
fn limit_of(ttl: Ttl) -> Duration {
    (ttl.get() / 6).max(RENEWAL_LIMIT_MIN)
}

/// The flags for `lua/line.lua`.
fn flags(config: &Config, is_cluster: bool) -> String {
    let flags = [('f', config.format.is_foreign()), ('o', config.overtakes), ('c', is_cluster)];
    flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
}

/// The servers, for messages. Has no login.
pub(in crate::backend) fn place(servers: &Servers) -> String {
    let join = |addresses: &[(String, u16)]| {
        addresses.iter().map(|(host, port)| format!("{host}:{port}")).collect::<Vec<_>>().join(",")
    };
    match servers {
        Servers::One((host, port)) => format!("{host}:{port}"),
        Servers::Socket(path) => path.display().to_string(),
        Servers::Sentinels { addresses, master, .. } => {
            format!("{master} by Sentinel {}", join(addresses))
        }
        Servers::Cluster(addresses) => format!("cluster {}", join(addresses)),
    }
}

pub(in crate::backend) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
