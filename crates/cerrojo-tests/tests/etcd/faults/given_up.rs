//! Sessions that the client has given up for their silence, while their leases live on, as they do after an election.

use std::time::Duration;

use cerrojo::{
    ErrorKind, Locker,
    backend::etcd::Etcd,
    clock,
    sessions::{Session, SessionEnd, SessionStore},
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{Direction, Process, Proxy};
use cerrojo_tests::{
    LONG, Outcome,
    consensus::{ENDLESS_MS, Servers},
    kind_of, named, soon, ttl, until,
    waiter::NAME,
};
use libtest_mimic::Trial;

use super::site::{Site, Sites, connect, etcdctl};

/// The session is given up before the call fails.
const TTL_MS: u64 = 3_000;
const LONGER_CALLS: &str = "call_limit_ms=4000";
/// This many bytes prove that the request for the entry was sent. Heartbeats and pings add up to less.
const ENTRY: u64 = 300;

pub(super) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.apart(name, proof);
        self::a_late_request_in_a_given_up_session_makes_no_entry_after_the_release,
        self::a_late_request_in_a_given_up_session_makes_no_entry_after_the_give_back,
        self::the_store_is_asked_only_once_about_a_session_that_has_ended,
    ]
}

/// A client whose request for an entry waits in `slow`. Nothing more of that connection gets past the proxy before it.
struct Stuck {
    store: Etcd,
    request: Request,
    lease: String,
    slow: Proxy,
    _front: Proxy,
    _keeps_the_lease: Process,
}

impl Stuck {
    async fn start(site: &Site) -> Outcome<Self> {
        let Servers::One(server) = &*site.servers else { return Err("not one server".into()) };
        let slow = Proxy::start(site.ports()[0])?;
        let front = Proxy::start(slow.port())?;
        let store = connect(&site.url_at(&[front.port()], LONGER_CALLS)).await?;
        let locks = Locker::new(store.clone());
        let _beside = locks.acquire("beside").ttl(ttl(TTL_MS)).await?;
        let lease = format!("{:x}", site.first("beside")?.session);
        let keeps =
            Process::spawn(&mut server.etcdctl_command(&["lease", "keep-alive", &lease])?)?;
        keeps.line(LONG)?;
        slow.hold(Direction::ToServer)?;
        let sent = slow.counts()?.to_server.arrived;
        let request = Request::new(NAME.parse()?, ttl(TTL_MS));
        let asking = tokio::spawn({
            let (store, request) = (store.clone(), request.clone());
            async move { kind_of(&store.acquire(&request).await) }
        });
        slow.await_counts(LONG, move |now| now.to_server.arrived > sent + ENTRY)?;
        front.strand()?;
        front.lead_to(site.ports()[0])?;
        front.refuse()?;
        assert!(soon("the failure", asking).await??.is_some(), "an answer from nobody");
        front.accept()?;
        until("a connection", async || Ok(store.holder(request.name()).await.is_ok())).await?;
        Ok(Self { store, request, lease, slow, _front: front, _keeps_the_lease: keeps })
    }

    async fn makes_no_entry(self, site: &Site) -> Outcome {
        let leases = etcdctl(&site.servers, &["lease", "list"])?;
        assert!(leases.contains(&self.lease), "{} has ended: {leases}", self.lease);
        let answered = self.slow.counts()?.to_client.arrived;
        self.slow.heal()?;
        self.slow.await_counts(LONG, move |now| now.to_client.arrived > answered)?;
        // The first bytes may be those of another answer.
        clock::sleep(Duration::from_millis(500)).await;
        assert_eq!(site.queue(NAME)?.len(), 0);
        Ok(())
    }
}

// Proves: unknown-outcome
async fn a_late_request_in_a_given_up_session_makes_no_entry_after_the_release(
    site: Site,
) -> Outcome {
    let stuck = Stuck::start(&site).await?;
    let Acquired::Granted(mut lease) = stuck.store.acquire(&stuck.request).await? else {
        return Err("a free lock was refused".into());
    };
    lease.release().await?;
    stuck.makes_no_entry(&site).await
}

// Proves: unknown-outcome
async fn a_late_request_in_a_given_up_session_makes_no_entry_after_the_give_back(
    site: Site,
) -> Outcome {
    let stuck = Stuck::start(&site).await?;
    let given = stuck.store.give_back(stuck.request.name(), stuck.request.owner()).await;
    assert_eq!(kind_of(&given), Some(ErrorKind::Lost));
    stuck.makes_no_entry(&site).await
}

/// All waiters of a session withdraw from it, and each would wait for its turn to void the lost request.
async fn the_store_is_asked_only_once_about_a_session_that_has_ended(site: Site) -> Outcome {
    let proxy = Proxy::start(site.ports()[0])?;
    let store = connect(&site.url_at(&[proxy.port()], "")).await?;
    let session = store.store().open(ttl(ENDLESS_MS), SessionEnd::Closed).await?;
    let request = Request::new(NAME.parse()?, ttl(ENDLESS_MS));
    proxy.hold(Direction::ToClient)?;
    assert_eq!(kind_of(&session.enter(&request).await), Some(ErrorKind::Indeterminate));
    proxy.heal()?;
    site.until_queued(1).await?;
    site.end_session(site.first(NAME)?.session)?;
    let withdrawn = async || kind_of(&session.withdraw(request.name(), request.owner()).await);
    until("the end", async || Ok(withdrawn().await == Some(ErrorKind::Lost))).await?;
    proxy.refuse()?;
    proxy.reset()?;
    assert_eq!(withdrawn().await, Some(ErrorKind::Lost));
    Ok(())
}
