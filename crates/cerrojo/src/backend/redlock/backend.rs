//! A majority of independent Redis servers as a backend.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::FutureExt;
use redis::Cmd;

use super::{
    ballot::{Asked, Late, Nodes, Poll, Tally, hear_out, until_decided, until_decided_and_longer},
    config::{Builder, Settings},
    lease::RedlockLease,
    node::{Ask, Node, Renewal, Withdrawal},
    quarantine::Register,
    script,
    summary::{Status, Summary},
    version::{Version, Which},
};
use crate::{
    Drift, Error, ErrorKind, HolderInfo, Identity, LockName, OwnerId, Result, Ttl,
    backend::redis::{
        Format,
        backend::{POLL, TICK, millis, place},
        config::Config,
        dial::Dial,
        ear::ear,
        error::RedisError,
        format::{self, Keys},
        link::{Greeting, Link},
        script::Script,
    },
    clock::Instant,
    kit::{
        error::StoreError,
        lease::{Terms, lost_unless},
        line::{Place, Waiters},
        mutex::Mutex,
    },
    runtime::{
        backoff::{Backoff, Pauses},
        rng,
    },
    spi::{Acquired, Backend, Inspect, Refusal, Request, not_held},
};

/// The pause after a round without a winner, at first and at most.
const RETRY: Pauses = Pauses::millis(1, 250);
/// While a node is in quarantine: how often a waiter checks whether a failed node is back.
const BACK: Duration = Duration::from_secs(1);
/// How many released owners are remembered.
const SPENT_MAX: usize = 1_024;

/// Locks on a majority of independent Redis servers. Clones share one connection for each.
#[derive(Clone, Debug)]
pub struct Redlock {
    pub(super) inner: Arc<Inner>,
}

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) nodes: Vec<Arc<Node>>,
    waiters: Arc<Waiters>,
    channel: String,
    pub(super) format: Format,
    pub(super) space: String,
    settings: Settings,
    /// The configuration of each node.
    configs: Vec<Config>,
    pub(super) call_limit: Duration,
    /// The owners that were released, newest first.
    spent: Mutex<VecDeque<OwnerId>>,
}

/// One wait. All its rounds use the same entry in the nodes' queues.
struct Waiting {
    /// None: it does not wait.
    id: Option<Vec<u8>>,
    place: Option<Place>,
    backoff: Backoff,
}

/// A round that was no grant.
struct Failed {
    tally: Tally,
    late: Late,
    took: Duration,
}

/// The parameters of a release.
#[derive(Clone)]
pub(super) struct GivenBack<'a> {
    pub(super) which: Which,
    pub(super) name: &'a LockName,
    pub(super) owner: OwnerId,
    pub(super) ttl: Ttl,
    pub(super) then: Then<'a>,
    pub(super) late: &'a Late,
}

/// How a release treats the queue.
#[derive(Clone, Copy)]
pub(super) enum Then<'a> {
    /// Keep the entry and wake no waiter: the caller tries again.
    Hush,
    /// Remove this entry, if any, and wake the first waiter.
    Call(Option<&'a [u8]>),
}

impl Inner {
    fn new(configs: Vec<Config>, settings: Settings) -> Result<Self, RedisError> {
        let first = configs.first().ok_or_else(|| RedisError::Config("no nodes".to_owned()))?;
        let waiters = Arc::new(Waiters::default());
        let channel = format!("{}:waiter:{}", first.space, OwnerId::random().to_hex());
        let places: Vec<_> = configs.iter().map(|config| place(&config.servers)).collect();
        let mark = format!("{}:kept", first.space);
        let register = Register::new(mark, settings.restart_grace(), places.clone());
        let node = |(number, (config, place)): (usize, (&Config, String))| {
            let greeting = Greeting {
                hears: Some((ear(&waiters), channel.clone())),
                inspects: Some(register.inspects(number)),
                asks_settings: true,
                asks: Some(register.asks(number)),
                loads: vec![&script::RELEASE, &script::TOGETHER],
            };
            let link = Link::new(Dial::new(config)?, greeting, config.call_limit);
            Ok(Arc::new(Node::new(place, link, number, &register)))
        };
        let nodes: Result<_, RedisError> =
            configs.iter().zip(places).enumerate().map(node).collect();
        Ok(Self {
            nodes: nodes?,
            waiters,
            channel,
            format: first.format,
            space: first.space.clone(),
            call_limit: first.call_limit,
            settings,
            configs,
            spent: Mutex::default(),
        })
    }

    pub(super) fn count(&self) -> Nodes {
        Nodes(self.nodes.len())
    }

    /// A call with the arguments that every script starts with.
    pub(super) fn call(&self, script: &Script, name: &LockName, owner: &[u8]) -> Cmd {
        script::call(script, &self.keys(name), owner)
    }

    fn keys(&self, name: &LockName) -> Keys {
        Keys::of(self.format, &self.space, name)
    }

    /// A request for votes. With a waiter id it joins the queues.
    fn ask_for(&self, terms: &Terms, identity: &Identity, place: Option<&[u8]>) -> Arc<Ask> {
        let details = self.format.details(identity);
        let place = place.map(|place| (place.to_vec(), self.channel.clone())).unwrap_or_default();
        Arc::new(Ask {
            keys: self.keys(&terms.name),
            owner: self.format.owner(terms.owner),
            details,
            ttl_ms: millis(terms.ttl.get()),
            place,
        })
    }

    fn withdrawal(&self, name: &LockName, owner: OwnerId, then: Then<'_>) -> Withdrawal {
        let (place, then) = match then {
            Then::Hush => (Vec::new(), "hush"),
            Then::Call(place) => (place.unwrap_or_default().to_vec(), "call"),
        };
        Withdrawal { keys: self.keys(name), owner: self.format.owner(owner), place, then }
    }

    /// How long a node is given.
    fn limit(&self, ttl: Ttl) -> Duration {
        self.settings.node_limit(ttl).min(self.call_limit)
    }

    /// Asks all nodes at once.
    pub(super) fn ask_all<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        ask: impl Fn(Arc<Node>) -> F,
    ) -> Asked<T> {
        self.ask_some(0..self.nodes.len(), ask)
    }

    fn ask_some<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        ask: impl Fn(Arc<Node>) -> F,
    ) -> Asked<T> {
        let nodes =
            numbers.into_iter().filter_map(|number| Some((number, self.nodes.get(number)?)));
        let asked = nodes.map(|(number, node)| {
            Box::pin(ask(Arc::clone(node)).map(move |answer| (number, answer))) as _
        });
        asked.collect()
    }

    /// Collects answers until a majority agrees or all have answered.
    async fn poll(&self, mut asked: Asked<Result<bool, RedisError>>) -> Poll {
        let mut poll = Poll::new(self.count());
        until_decided(&mut asked, |number, answer| poll.count(number, answer)).await;
        hear_out(asked);
        poll
    }

    fn answer(&self, what: &str, name: &LockName, poll: &Poll) -> Result<bool> {
        poll.answer().ok_or_else(|| {
            let why = poll.failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            let message =
                format!("redlock: no majority of the nodes answered to {what} `{name}`: {why}");
            Error::new(ErrorKind::Indeterminate, message)
        })
    }

    fn ask_to_release(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        given_back: GivenBack<'_>,
    ) -> Asked<Result<bool, RedisError>> {
        let GivenBack { which, name, owner, ttl, then, late } = given_back;
        let (limit, call) =
            (self.limit(ttl), Arc::new((self.withdrawal(name, owner, then), which)));
        self.ask_some(numbers, |node| {
            let (call, late) = (Arc::clone(&call), late.until_over(node.number));
            async move {
                let (call, which) = &*call;
                // Send the release right behind a pending vote, because the process may exit.
                let Some(over) = late else { return node.release(limit, call, which).await };
                match node.release(limit, call, which).await {
                    Ok(true) => Ok(true),
                    _ => {
                        over.await;
                        node.release(limit, call, which).await
                    }
                }
            }
        })
    }

    /// Releases on all nodes. False: the owner had no majority.
    pub(super) async fn release(&self, given_back: GivenBack<'_>) -> Result<bool> {
        let name = given_back.name;
        let asked = self.ask_to_release(0..self.nodes.len(), given_back);
        let poll = self.poll(asked).await;
        self.answer("release", name, &poll)
    }

    /// For a caller that has only the owner id.
    async fn release_by_owner(&self, name: &LockName, owner: OwnerId, which: Which) -> Result<()> {
        let (ttl, late) = (self.settings.ttl_max, &Late::default());
        let then = Then::Call(None);
        lost_unless(self.release(GivenBack { which, name, owner, ttl, then, late }).await?, name)
    }

    /// Renews the lease. If a majority confirms it, restores it on the nodes that have lost it; these do not count in
    /// this round. Returns the new version, or `None` if the lock is lost.
    pub(super) async fn renew(
        &self,
        terms: &Terms,
        identity: &Identity,
    ) -> Result<Option<Version>> {
        let Terms { ref name, owner, ttl, .. } = *terms;
        let version = Version::next();
        let (limit, ttl_ms) = (self.limit(ttl), millis(ttl.get()));
        let (keys, owned_by) = (self.keys(name), self.format.owner(owner));
        let call = Arc::new(Renewal { keys, owner: owned_by, ttl_ms, version: version.clone() });
        let mut asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.renew(limit, &call).await }
        });
        let mut poll = Poll::new(self.count());
        // A node that has lost the lock may answer after the majority.
        let patience = limit.min(ttl.get() / 20);
        until_decided_and_longer(&mut asked, patience, |number, answer| poll.count(number, answer))
            .await;
        hear_out(asked);
        let renewed = self.answer("renew", name, &poll)?;
        if renewed && !poll.no.is_empty() {
            let ask = self.ask_for(terms, identity, None);
            let asked = self.ask_some(poll.no, |node| {
                let ask = Arc::clone(&ask);
                async move { node.put_back(limit, &ask).await }
            });
            // Awaited, so that a later release finds the restored lock.
            self.poll(asked).await;
        }
        Ok(renewed.then_some(version))
    }

    /// One round of votes. Unless the lock is granted, the votes are released.
    async fn round(
        self: &Arc<Self>,
        request: &Request,
        owner: OwnerId,
        place: Option<&[u8]>,
    ) -> Result<RedlockLease, Failed> {
        let counted_from = Instant::now();
        let (name, ttl, identity) = (request.name(), request.ttl(), request.identity());
        let terms = Terms::new(name, owner, ttl, counted_from);
        let (limit, ask) = (self.limit(ttl), self.ask_for(&terms, identity, place));
        let mut asked = self.ask_all(|node| {
            let ask = Arc::clone(&ask);
            async move { node.acquire(limit, &ask).await }
        });
        let mut tally = Tally::new(self.count());
        let node = |number: usize| self.nodes.get(number).map_or("", |node| &node.place);
        until_decided(&mut asked, |number, vote| tally.count(number, node(number), vote)).await;
        let late = Late::of(&tally.voted, asked);
        if tally.has_quorum() && self.is_worth_it(counted_from, ttl) {
            return Ok(RedlockLease {
                store: Arc::clone(self),
                terms,
                identity: Arc::clone(identity),
                version: Version::first(),
                place: place.map(<[u8]>::to_vec),
                late,
            });
        }
        let took = Instant::now().since(counted_from);
        self.withdraw(request, owner, &late).await;
        Err(Failed { tally, late, took })
    }

    /// Whether enough is left of the validity to be used.
    fn is_worth_it(&self, counted_from: Instant, ttl: Ttl) -> bool {
        let elapsed = Instant::now().since(counted_from);
        let left = ttl.get().saturating_sub(Drift::default().of(ttl.get())).saturating_sub(elapsed);
        left >= self.settings.validity_min()
    }

    /// Releases a failed round on all nodes, on each after its vote.
    ///
    /// Waits for the nodes that voted, so that the next round does not conflict with this one.
    async fn withdraw(&self, request: &Request, owner: OwnerId, late: &Late) {
        if owner == request.owner() {
            self.note_spent(owner);
        }
        let (name, ttl) = (request.name(), request.ttl());
        let given_back = GivenBack { which: Which::Any, name, owner, ttl, then: Then::Hush, late };
        let (voters, others): (Vec<_>, Vec<_>) =
            (0..self.nodes.len()).partition(|number| late.has_voted(*number));
        hear_out(self.ask_to_release(others, given_back.clone()));
        let mut voters = self.ask_to_release(voters, given_back);
        until_decided(&mut voters, |_, _| false).await;
    }

    /// An owner that was released never acquires again.
    fn owner_of_round(&self, request: &Request) -> OwnerId {
        let spent = self.spent.lock();
        if spent.contains(&request.owner()) { OwnerId::random() } else { request.owner() }
    }

    fn note_spent(&self, owner: OwnerId) {
        let mut spent = self.spent.lock();
        spent.truncate(SPENT_MAX - 1);
        spent.push_front(owner);
    }

    fn check(&self, ttl: Ttl) -> Result<()> {
        let (max, drift) = (self.settings.ttl_max, Drift::default().of(ttl.get()));
        let why = if ttl > max {
            format!(
                "a TTL of {ttl:?} is more than `ttl_max` ({max:?}): a node that was restarted would vote too early"
            )
        } else if ttl.get() <= drift + self.settings.validity_min() {
            format!(
                "a TTL of {ttl:?} leaves nothing after drift, clock deviation and the work's time"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Invalid, format!("redlock: {why}")))
    }
}

impl Waiting {
    fn of(request: &Request) -> Self {
        let waits = request.is_waiting();
        let id = waits.then(|| OwnerId::random().to_hex().into_bytes());
        Self { id, place: None, backoff: Backoff::default() }
    }

    /// The pause before the next round, unless a notification comes first. `None`: too few nodes vote, and no
    /// quarantine will end that.
    fn again_in(&mut self, failed: &Failed, format: Format) -> Option<Duration> {
        let Failed { tally, took, .. } = failed;
        if let Some(from) = tally.quorum_from() {
            let back = if tally.has_errors() { rng::jitter(BACK) } else { Duration::MAX };
            return Some(from.remaining().min(back));
        }
        let free_in = tally.free_in_ms()?;
        if tally.holder(format.owner_len()).is_some() {
            self.backoff = Backoff::default();
            // Another library's release sends no notification.
            let look = if format.is_foreign() { POLL } else { TICK };
            return Some(Duration::from_millis(free_in + 1).min(rng::jitter(look)));
        }
        // No client has a majority: exponential back-off with jitter, from about one round trip.
        let first = (*took).clamp(RETRY.first, RETRY.max / 16);
        Some(self.backoff.next(Pauses { first, ..RETRY }))
    }
}

impl Redlock {
    /// Connects to the nodes that a URL names: `redlock://[user:password@]host:port,host:port,...[/database]`, with TLS
    /// `redlocks://`.
    ///
    /// Options behind a question mark: `ttl_max_ms`, `restart_grace_ms`, `clock_deviation_ms`, `operation_time_ms`,
    /// `node_limit_ms`, as in [`Redlock::builder`]; `nodes`, more nodes as URLs of any kind with spaces between them; and
    /// those of a [single server](crate::backend::redis::Redis::connect) for each node: `prefix`, `format`, `call_limit_ms`,
    /// `ca`, `cert`, `key`. What has a meaning in a URL is percent-encoded.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for what will never work: a wrong URL, no nodes, a node that is a replica, part of a cluster,
    /// or the same server as another. [`ErrorKind::Unavailable`] when no majority can be reached; a minority that is down is
    /// no error.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Builder::of_url(url)?.connect().await
    }

    /// For nodes by their URLs, each as [`Redis::connect`](crate::backend::redis::Redis::connect) takes them, and for settings.
    #[must_use]
    pub fn builder(nodes: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        Builder::of_nodes(nodes)
    }

    pub(super) async fn open(configs: Vec<Config>, settings: Settings) -> Result<Self> {
        let inner = Arc::new(Inner::new(configs, settings).map_err(RedisError::plain)?);
        inner.greet().await?;
        Ok(Self { inner })
    }

    /// Runs rounds until the lock is granted or the request ends.
    async fn rounds(&self, request: &Request) -> Result<Acquired<RedlockLease>> {
        let (inner, mut waiting) = (&self.inner, Waiting::of(request));
        let mut owner = inner.owner_of_round(request);
        loop {
            let failed = match inner.round(request, owner, waiting.id.as_deref()).await {
                Ok(lease) => return Ok(Acquired::Granted(lease)),
                Err(failed) => failed,
            };
            let again_in = waiting.again_in(&failed, inner.format);
            if !Box::pin(self.is_due(request, &mut waiting, again_in)).await {
                let leave = Box::pin(self.leave(request, owner, &waiting, &failed.late));
                let by_now = Box::pin(self.holder_by_now(request, &waiting));
                let ((), by_now) = tokio::join!(leave, by_now);
                return self.refused(request, failed.tally, by_now);
            }
            owner = OwnerId::random();
        }
    }

    /// True when it is time for another round, false when there is to be none.
    async fn is_due(
        &self,
        request: &Request,
        waiting: &mut Waiting,
        again_in: Option<Duration>,
    ) -> bool {
        let (Some(id), Some(again_in)) = (&waiting.id, again_in) else {
            return false;
        };
        let place = waiting.place.get_or_insert_with(|| self.inner.waiters.enter(id.clone()));
        place.ask_again_in(again_in);
        let due = request.while_waiting(place.due()).await.is_some();
        place.listen();
        due
    }

    /// If this fails, the entries expire by themselves.
    async fn leave(&self, request: &Request, owner: OwnerId, waiting: &Waiting, late: &Late) {
        let Some(id) = &waiting.id else {
            return;
        };
        let (name, ttl, then) = (request.name(), request.ttl(), Then::Call(Some(id)));
        let given_back = GivenBack { which: Which::Any, name, owner, ttl, then, late };
        if let Err(error) = self.inner.release(given_back).await {
            tell!(debug, lock = %request.name(), %error, "could not leave the lines");
        }
    }

    /// The holder at the end of a failed wait, which may have changed since the last round. `None`: not asked, or
    /// unknown.
    async fn holder_by_now(
        &self,
        request: &Request,
        waiting: &Waiting,
    ) -> Option<Option<HolderInfo>> {
        if waiting.place.is_none() || request.is_cancelled() {
            return None;
        }
        Inspect::holder(self, request.name()).await.ok()
    }

    fn refused(
        &self,
        request: &Request,
        tally: Tally,
        by_now: Option<Option<HolderInfo>>,
    ) -> Result<Acquired<RedlockLease>> {
        let format = self.inner.format;
        let holder = by_now.unwrap_or_else(|| {
            let held = tally.holder(format.owner_len());
            held.and_then(|seen| format::holder(format, request.name(), seen))
        });
        let summary = tally.summary();
        if summary.status == Status::Conflicted {
            return Ok(Acquired::Refused(Refusal::by(holder).because(summary)));
        }
        Err(unavailable(request.name(), summary))
    }
}

fn unavailable(name: &LockName, summary: Summary) -> Error {
    let message = format!("redlock: `{name}` could not be acquired: {summary}");
    Error::new(ErrorKind::Unavailable, message).with_source(summary)
}

impl Backend for Redlock {
    type Lease = RedlockLease;

    fn kind(&self) -> &'static str {
        "redlock"
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<RedlockLease>> {
        self.inner.check(request.ttl())?;
        self.rounds(request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.note_spent(owner);
        self.inner.release_by_owner(name, owner, Which::Any).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<RedlockLease> {
        self.inner.check(ttl)?;
        let (terms, identity) = (Terms::new(name, owner, ttl, Instant::now()), Arc::default());
        let renewed = self.inner.renew(&terms, &identity).await?;
        Ok(RedlockLease {
            version: renewed.ok_or_else(|| not_held(name))?,
            store: Arc::clone(&self.inner),
            terms,
            identity,
            place: None,
            late: Late::default(),
        })
    }

    async fn anew(&self) -> Result<Option<Self>> {
        let (configs, settings) = (self.inner.configs.clone(), self.inner.settings.clone());
        let inner = Inner::new(configs, settings).map_err(RedisError::plain)?;
        Ok(Some(Self { inner: Arc::new(inner) }))
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.inner.note_spent(owner);
        self.inner.release_by_owner(name, owner, Which::Latest(Version::first())).await
    }
}
