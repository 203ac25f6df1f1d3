//! The environment of a test: its servers, its own root in them, the proxies that lead there, and its time limits.

use std::{
    future::Future,
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use cerrojo::{Locker, OwnerId};
use cerrojo_testbed::{Counts, Direction, Proxy, Shared};
use libtest_mimic::Trial;

use super::store::{Entry, Servers, Store};
use crate::{
    admission::Admission,
    faults::Breakable,
    test::{Outcome, bounded, runtime, test_on},
    time::until,
    waiter::NAME,
};

/// Servers for all tests of a target.
pub struct Sites<S: Store> {
    /// The shared cluster, which no test breaks.
    calm: Arc<Shared<Servers<S>>>,
    /// The shared single server, which no test breaks.
    single: Arc<Shared<Servers<S>>>,
    /// Held by a test that has a cluster of its own. A small machine can run only one such test at a time.
    one_at_a_time: Arc<Mutex<()>>,
}

impl<S: Store> Default for Sites<S> {
    fn default() -> Self {
        Self { calm: Arc::default(), single: Arc::default(), one_at_a_time: Arc::default() }
    }
}

impl<S: Store> Sites<S> {
    /// A test that breaks no server.
    pub fn calm<W: Future<Output = Outcome>>(
        &self,
        name: &str,
        proof: impl FnOnce(Site<S>) -> W + Send + 'static,
    ) -> Trial {
        let start = || S::start_cluster().map(Box::new).map(Servers::Three);
        test_on(&self.calm, name, start, move |servers| proof(Site::on(servers)))
    }

    /// A test that breaks no server, and needs only one.
    pub fn single<W: Future<Output = Outcome>>(
        &self,
        name: &str,
        proof: impl FnOnce(Site<S>) -> W + Send + 'static,
    ) -> Trial {
        let start = || S::start_server().map(Servers::One);
        test_on(&self.single, name, start, move |servers| proof(Site::on(servers)))
    }

    /// A test that may do to its three servers what it wants.
    pub fn broken<W: Future<Output = Outcome>>(
        &self,
        name: &str,
        proof: impl FnOnce(Site<S>) -> W + Send + 'static,
    ) -> Trial {
        let one_at_a_time = Arc::clone(&self.one_at_a_time);
        Trial::test(name, move || {
            let _one_at_a_time = one_at_a_time.lock().unwrap_or_else(PoisonError::into_inner);
            let _admission = Admission::wait();
            prove(Arc::new(Servers::Three(Box::new(S::start_cluster()?))), proof)
        })
    }

    /// A test with a server of its own, so that it can count sessions and watches.
    pub fn apart<W: Future<Output = Outcome>>(
        &self,
        name: &str,
        proof: impl FnOnce(Site<S>) -> W + Send + 'static,
    ) -> Trial {
        self.of(name, S::start_server, proof)
    }

    /// A test with its own server, which `start` starts.
    #[allow(clippy::unused_self, reason = "as the others")]
    pub fn of<W: Future<Output = Outcome>>(
        &self,
        name: &str,
        start: fn() -> io::Result<S::Server>,
        proof: impl FnOnce(Site<S>) -> W + Send + 'static,
    ) -> Trial {
        Trial::test(name, move || {
            let _admission = Admission::wait();
            prove(Arc::new(Servers::One(start()?)), proof)
        })
    }
}

fn prove<S: Store, W: Future<Output = Outcome>>(
    servers: Arc<Servers<S>>,
    proof: impl FnOnce(Site<S>) -> W,
) -> Outcome {
    runtime().block_on(bounded(proof(Site::on(servers))))
}

/// The environment of one test.
pub struct Site<S: Store> {
    pub servers: Arc<Servers<S>>,
    /// The prefix or path of this test's locks.
    pub root: String,
}

impl<S: Store> Site<S> {
    pub fn on(servers: Arc<Servers<S>>) -> Self {
        Self { servers, root: format!("t{}", &OwnerId::random().to_hex()[..16]) }
    }

    pub fn ports(&self) -> Vec<u16> {
        self.servers.nodes().iter().map(Breakable::port).collect()
    }

    /// The URL that names all servers.
    pub fn url(&self, options: &str) -> String {
        self.url_at(&self.ports(), options)
    }

    /// The URL that names these ports, such as those of proxies.
    pub fn url_at(&self, ports: &[u16], options: &str) -> String {
        let places: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        S::url(&places.join(","), &self.root, options)
    }

    /// A locker with sessions of its own.
    pub async fn locks(&self) -> Outcome<Locker<S::Backend>> {
        Ok(S::open(&self.url("")).await?)
    }

    /// Waits until the queue of [`NAME`] has `count` entries, including the holder's.
    pub async fn until_queued(&self, count: usize) -> Outcome {
        let what = format!("{count} in the queue");
        until(&what, async || Ok(self.queue(NAME)?.len() == count)).await
    }

    pub async fn until_complete(&self) -> Outcome {
        S::until_complete(&self.servers).await
    }

    pub fn end_session(&self, session: u64) -> Outcome {
        S::end_session(&self.servers, session)
    }

    pub fn sessions(&self) -> Outcome<usize> {
        S::sessions(&self.servers)
    }

    pub fn watches(&self) -> Outcome<usize> {
        S::watches(&self.servers)
    }

    pub fn entries(&self) -> Outcome<Vec<Entry>> {
        S::entries(&self.servers, &self.root)
    }

    /// The entries for a lock, in order.
    pub fn queue(&self, name: &str) -> Outcome<Vec<Entry>> {
        let mut all = self.entries()?;
        all.retain(|entry| entry.name == name);
        Ok(all)
    }

    /// The entry of the holder.
    pub fn first(&self, name: &str) -> Outcome<Entry> {
        self.queue(name)?.into_iter().next().ok_or_else(|| format!("no entry for {name}").into())
    }
}

/// A proxy in front of each server. Their faults affect only the clients that use them.
pub(super) struct Route(Vec<Proxy>);

impl Route {
    pub(super) fn start<S: Store>(site: &Site<S>) -> Outcome<Self> {
        let proxies: io::Result<_> = site.ports().into_iter().map(Proxy::start).collect();
        Ok(Self(proxies?))
    }

    pub(super) fn url<S: Store>(&self, site: &Site<S>) -> String {
        let ports: Vec<_> = self.0.iter().map(Proxy::port).collect();
        site.url_at(&ports, "")
    }

    pub(super) fn each(&self, fault: impl Fn(&Proxy) -> io::Result<()>) -> Outcome {
        Ok(self.0.iter().try_for_each(fault)?)
    }

    /// Silently holds back all bytes. They arrive when the route heals.
    pub(super) fn hold(&self) -> Outcome {
        self.each(|proxy| {
            proxy.hold(Direction::ToServer)?;
            proxy.hold(Direction::ToClient)
        })
    }

    /// Ends all connections, and refuses new ones.
    pub(super) fn refuse(&self) -> Outcome {
        self.each(|proxy| {
            proxy.refuse()?;
            proxy.reset()
        })
    }

    pub(super) fn heal(&self) -> Outcome {
        self.each(Proxy::heal)
    }

    /// Connections that are open now.
    pub(super) fn open(&self) -> Outcome<u64> {
        self.sum(|it| it.connections_open)
    }

    /// How many bytes the client has sent, including those that are held back.
    pub(super) fn sent(&self) -> Outcome<u64> {
        self.sum(|it| it.to_server.arrived)
    }

    fn sum(&self, count: impl Fn(&Counts) -> u64) -> Outcome<u64> {
        let counts: io::Result<Vec<Counts>> = self.0.iter().map(Proxy::counts).collect();
        Ok(counts?.iter().map(count).sum())
    }
}

/// The time that a busy machine may add to a promised delay.
pub(super) const SLACK: Duration = Duration::from_secs(15);
/// A TTL that outlasts a test, so a lock that becomes free was released and has not expired.
pub const ENDLESS_MS: u64 = 55_000;

/// Checks that the best of five measurements is within `limit`. A busy machine can only make them longer.
pub(super) async fn in_time(
    limit: Duration,
    mut proof: impl AsyncFnMut() -> Outcome<Duration>,
) -> Outcome {
    let mut took = Vec::new();
    while took.last().is_none_or(|last| *last > limit) {
        assert!(took.len() < 5, "{took:?}, not {limit:?}");
        took.push(proof().await?);
    }
    Ok(())
}
