//! The state that all clones of a store share, its leases, and their calls to all nodes: renew, downgrade and release.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::join_all};
use redis::Cmd;

use super::{
    ballot::{
        Late, NodeCalls, Nodes, STRAGGLER_WAIT, YesOrNo, finish_in_background, until_decided,
        until_decided_and_longer,
    },
    config::Settings,
    node::{Node, NodeRelease, Renewal, Version, VersionMatch, VoteRequest},
    owners::Owners,
    quarantine::Quarantine,
    script,
};
use crate::{
    Activity, Drift, Error, ErrorKind, Identity, LockName, NoToken, OwnerId, Result, Share, Ttl,
    backend::redis::{
        Format,
        config::{Config, endpoint},
        dial::{Dial, listener},
        error::{CallError, RedisError},
        format::{self, Keys},
        handshake::Handshake,
        link::Link,
        script::{DETAILS, Script, TAKE_MANY},
        timing::millis,
    },
    clock::Instant,
    spi::{
        Lease, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
        waiters::Waiters,
    },
};

/// The state that all leases and waiters of a store share.
#[derive(Debug)]
pub(super) struct RedlockClient {
    pub(super) nodes: Vec<Arc<Node>>,
    pub(super) waiters: Arc<Waiters>,
    channel: String,
    pub(super) format: Format,
    pub(super) space: String,
    pub(super) settings: Settings,
    /// The configuration of each node.
    pub(super) configs: Vec<Config>,
    pub(super) call_limit: Duration,
    pub(super) owners: Arc<Owners>,
}

/// The parameters of a release.
#[derive(Clone)]
pub(super) struct Release<'a> {
    pub(super) which: VersionMatch,
    pub(super) name: &'a LockName,
    pub(super) owner: OwnerId,
    pub(super) ttl: Ttl,
    pub(super) then: QueueAction<'a>,
    pub(super) late: &'a Late,
}

/// How a release treats the queue.
#[derive(Clone, Copy)]
pub(super) enum QueueAction<'a> {
    /// Keep the entry and wake no waiter: the caller tries again.
    Stay,
    /// Keep all entries, and wake the first waiter.
    Wake,
    /// Remove this entry, if any, and wake the first waiter.
    Leave(Option<&'a [u8]>),
}

impl RedlockClient {
    pub(super) fn new(
        configs: Vec<Config>,
        settings: Settings,
        owners: Arc<Owners>,
    ) -> Result<Self, RedisError> {
        let first = configs.first().ok_or_else(|| CallError::Config("no nodes".to_owned()))?;
        let waiters = Arc::new(Waiters::default());
        let channel = format!("{}:waiter:{}", first.space, OwnerId::random().to_hex());
        let endpoints: Vec<_> = configs.iter().map(|config| endpoint(&config.servers)).collect();
        let mark = format!("{}:kept", first.space);
        let quarantine = Quarantine::new(mark, settings.restart_grace(), endpoints.clone());
        let node = |(number, (config, endpoint)): (usize, (&Config, String))| {
            let handshake = Handshake {
                subscription: Some((listener(&waiters), channel.clone())),
                check_info: Some(quarantine.check_info(number)),
                reads_settings: true,
                probe: Some(quarantine.probe(number)),
                loads: vec![&script::TAKE, &TAKE_MANY, &script::RELEASE, &script::RELEASE_MANY],
            };
            let link = Link::new(Dial::new(config)?, handshake, config.call_limit);
            Ok(Arc::new(Node::new(endpoint, link, number, &quarantine)))
        };
        let nodes: Result<_, RedisError> =
            configs.iter().zip(endpoints).enumerate().map(node).collect();
        Ok(Self {
            nodes: nodes?,
            waiters,
            channel,
            format: first.format,
            space: first.space.clone(),
            call_limit: first.call_limit,
            settings,
            configs,
            owners,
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
    pub(super) fn ask_for(
        &self,
        terms: &Terms,
        identity: &Identity,
        queue_id: Option<&[u8]>,
    ) -> Arc<VoteRequest> {
        let details = self.format.details_with(terms.share, identity);
        let queue_id =
            queue_id.map(|queue_id| (queue_id.to_vec(), self.channel.clone())).unwrap_or_default();
        Arc::new(VoteRequest {
            keys: self.keys(&terms.name),
            owner: self.format.owner(terms.owner),
            share: terms.share,
            details,
            ttl_ms: millis(terms.ttl.get()),
            queue_id,
        })
    }

    fn node_release(&self, name: &LockName, owner: OwnerId, then: QueueAction<'_>) -> NodeRelease {
        let (queue_id, then) = match then {
            QueueAction::Stay => (Vec::new(), "hush"),
            // No entry has this id. Without an id, the node would remove the owner's entry.
            QueueAction::Wake => (b"-".to_vec(), "call"),
            QueueAction::Leave(queue_id) => (queue_id.unwrap_or_default().to_vec(), "call"),
        };
        NodeRelease { keys: self.keys(name), owner: self.format.owner(owner), queue_id, then }
    }

    /// How long a node is given.
    pub(super) fn limit(&self, ttl: Ttl) -> Duration {
        self.settings.node_limit(ttl).min(self.call_limit)
    }

    /// Asks all nodes at once.
    pub(super) fn ask_all<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        ask: impl Fn(Arc<Node>) -> F,
    ) -> NodeCalls<T> {
        self.ask_some(0..self.nodes.len(), ask)
    }

    fn ask_some<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        ask: impl Fn(Arc<Node>) -> F,
    ) -> NodeCalls<T> {
        let nodes =
            numbers.into_iter().filter_map(|number| Some((number, self.nodes.get(number)?)));
        let asked = nodes.map(|(number, node)| {
            Box::pin(ask(Arc::clone(node)).map(move |answer| (number, answer))) as _
        });
        asked.collect()
    }

    /// Collects answers until a majority agrees or all have answered.
    async fn poll(&self, mut asked: NodeCalls<Result<bool, RedisError>>) -> YesOrNo {
        let mut poll = YesOrNo::new(self.count());
        until_decided(&mut asked, |number, answer| poll.count(number, answer)).await;
        finish_in_background(asked);
        poll
    }

    pub(super) fn answer(&self, what: &str, name: &LockName, poll: &YesOrNo) -> Result<bool> {
        poll.answer().ok_or_else(|| {
            let why = poll.failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            let message =
                format!("redlock: the request to {what} `{name}` failed on too many nodes: {why}");
            Error::new(ErrorKind::Indeterminate, message)
        })
    }

    pub(super) fn ask_to_release(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        release: Release<'_>,
    ) -> NodeCalls<Result<bool, RedisError>> {
        let Release { which, name, owner, ttl, then, late } = release;
        let (limit, call) =
            (self.limit(ttl), Arc::new((self.node_release(name, owner, then), which)));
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
    pub(super) async fn release(&self, release: Release<'_>) -> Result<bool> {
        let name = release.name;
        let asked = self.ask_to_release(0..self.nodes.len(), release);
        let poll = self.poll(asked).await;
        self.answer("release", name, &poll)
    }

    /// Whether a majority has this version of the lease. A renewal by another process has changed it on a majority.
    pub(super) async fn has_version(&self, terms: &Terms, version: &Version) -> Result<bool> {
        let release = self.node_release(&terms.name, terms.owner, QueueAction::Leave(None));
        let (limit, call) = (self.limit(terms.ttl), Arc::new((release, version.clone())));
        let asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.has_version(limit, &call.0, &call.1).await }
        });
        self.answer("read", &terms.name, &self.poll(asked).await)
    }

    /// For a caller that has only the owner id.
    pub(super) async fn release_by_owner(
        &self,
        name: &LockName,
        owner: OwnerId,
        which: VersionMatch,
    ) -> Result<()> {
        let (ttl, late) = (self.settings.ttl_max, &Late::default());
        let then = QueueAction::Leave(None);
        lost_unless(self.release(Release { which, name, owner, ttl, then, late }).await?, name)
    }

    /// Renews the lease. If a majority confirms it, restores it on the nodes that have lost it; these do not count in
    /// this round. Returns the new version and the share, or `None` if the lock is lost.
    ///
    /// A downgrade has reached a majority, so one of those that confirm tells of it, whoever has made it.
    pub(super) async fn renew(
        &self,
        terms: &Terms,
        identity: &Identity,
    ) -> Result<Option<(Version, Share)>> {
        let Terms { ref name, owner, ttl, mut share, .. } = *terms;
        let version = Version::next();
        let (limit, ttl_ms) = (self.limit(ttl), millis(ttl.get()));
        let (keys, owned_by) = (self.keys(name), self.format.owner(owner));
        let call =
            Arc::new(Renewal { keys, owner: owned_by, ttl_ms, version: version.clone(), share });
        let mut asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.renew(limit, &call).await }
        });
        let mut poll = YesOrNo::new(self.count());
        // A node that has lost the lock may answer after the majority.
        let wait_max = limit.min(ttl.get() / 20);
        let count = |number, answer: Result<Option<Share>, _>| {
            if matches!(answer, Ok(Some(Share::Shared))) {
                share = Share::Shared;
            }
            poll.count(number, answer.map(|found| found.is_some()))
        };
        until_decided_and_longer(&mut asked, wait_max, count).await;
        finish_in_background(asked);
        let renewed = self.answer("renew", name, &poll)?;
        if renewed && !poll.no.is_empty() {
            let terms = Terms { share, ..Terms::new(name, owner, ttl, terms.counted_from) };
            let ask = self.ask_for(&terms, identity, None);
            let asked = self.ask_some(poll.no, |node| {
                let ask = Arc::clone(&ask);
                async move { node.restore(limit, &ask).await }
            });
            // Awaited, so that a later release finds the restored lock.
            self.poll(asked).await;
        }
        Ok(renewed.then_some((version, share)))
    }

    /// Needs a majority. Another node keeps the lock exclusive, until a renewal reaches it.
    pub(super) async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        let call = Arc::new(self.call(&script::DOWNGRADE, name, &self.format.owner(owner)));
        let limit = self.limit(self.settings.ttl_max);
        let asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.downgrade(limit, &call).await }
        });
        lost_unless(self.answer("downgrade", name, &self.poll(asked).await)?, name)
    }

    pub(super) async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let details = format::details_of(self.format, &self.holders(name).await?, owner, activity);
        let mut call = self.call(&DETAILS, name, &self.format.owner(owner));
        call.arg(details.ok_or_else(|| not_held(name))?);
        let poll = self.change(&DETAILS, call).await;
        lost_unless(self.answer("describe the holder of", name, &poll)?, name)
    }

    /// Runs a script on all nodes, and counts those that made the change. It briefly waits for slow nodes too, because a later
    /// read may use any node's answer.
    pub(super) async fn change(&self, script: &'static Script, call: Cmd) -> YesOrNo {
        let (limit, call) = (self.limit(self.settings.ttl_max), Arc::new(call));
        let mut asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.change(limit, script, &call).await }
        });
        let mut poll = YesOrNo::new(self.count());
        until_decided_and_longer(&mut asked, STRAGGLER_WAIT, |number, answer| {
            poll.count(number, answer)
        })
        .await;
        finish_in_background(asked);
        poll
    }

    /// Releases this owner, and the rounds of its request that may have left votes. Its outcome is known only if all are.
    pub(super) async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        self.owners.note_spent(owner);
        let mut rounds = self.owners.rounds_of(owner);
        let has_failed = rounds.contains(&owner);
        rounds.retain(|round| *round != owner);
        let which =
            if has_failed { VersionMatch::Only(Version::first()) } else { VersionMatch::Any };
        let own = self.release_by_owner(name, owner, which);
        let (own, others) = tokio::join!(own, self.release_rounds(name, rounds));
        others.and(own)
    }

    /// Releases the votes of failed rounds. A round that another process has taken over is renewed, and stays.
    pub(super) async fn release_rounds(&self, name: &LockName, rounds: Vec<OwnerId>) -> Result<()> {
        let release =
            |round| self.release_by_owner(name, round, VersionMatch::Only(Version::first()));
        let answers = join_all(rounds.into_iter().map(release)).await;
        let mut errors = answers.into_iter().filter_map(Result::err);
        errors.find(|error| error.kind() != ErrorKind::Lost).map_or(Ok(()), Err)
    }

    pub(super) fn check(&self, ttl: Ttl) -> Result<()> {
        let (max, drift) = (self.settings.ttl_max, Drift::default().of(ttl.get()));
        let why = if ttl > max {
            format!(
                "a TTL of {ttl:?} is more than `ttl_max` ({max:?}): a restarted node would vote too early. \
                 Raise `ttl_max_ms` in the URL of every client"
            )
        } else if ttl.get() <= drift + self.settings.validity_min() {
            format!(
                "a TTL of {ttl:?} leaves no validity after drift, clock deviation and \
                 operation time: use a longer TTL"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Invalid, format!("redlock: {why}")))
    }
}

/// A lease of a [`Redlock`](super::Redlock) store.
#[derive(Debug)]
pub struct RedlockLease {
    pub(super) store: Arc<RedlockClient>,
    pub(super) terms: Terms,
    pub(super) identity: Arc<Identity>,
    /// The lease's version, as last seen.
    pub(super) version: Version,
    /// Its id in the nodes' queues, if it waited.
    pub(super) queue_id: Option<Vec<u8>>,
    /// The nodes that had not voted yet when it was granted.
    pub(super) late: Late,
}

impl RedlockLease {
    async fn give_back(&self, which: VersionMatch) -> Result<()> {
        let (Terms { name, owner, ttl, .. }, late) = (&self.terms, &self.late);
        let then = QueueAction::Leave(self.queue_id.as_deref());
        let release = Release { which, name, owner: *owner, ttl: *ttl, then, late };
        lost_unless(self.store.release(release).await?, name)
    }
}

impl Lease for RedlockLease {
    type Token = NoToken;

    methods_from_terms!();

    fn grant(&self) {}

    async fn renew(&mut self) -> Result<()> {
        let counted_from = Instant::now();
        let renewed = self.store.renew(&self.terms, &self.identity).await?;
        (self.version, self.terms.share) = renewed.ok_or_else(|| not_held(&self.terms.name))?;
        self.terms.renewed(counted_from);
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        self.give_back(VersionMatch::Latest(self.version.clone())).await
    }

    async fn release_private(&mut self) -> Result<()> {
        self.give_back(VersionMatch::Any).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.store.has_version(&self.terms, &self.version).await
    }

    async fn abandon(&mut self) -> Result<()> {
        self.give_back(VersionMatch::Only(self.version.clone())).await
    }
}
