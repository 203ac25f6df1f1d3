//! A lease of the embedded store.

use std::{sync::Arc, time::Duration};

use super::{
    client::LocalClient,
    tables::{Ended, Granted, Tables, nanos},
};
use crate::{
    Error, ErrorKind, FencedGrant, FencingToken, Result,
    clock::{self, Instant},
    spi::{
        Lease, Request, not_held,
        terms::{Terms, lost_unless, methods_from_terms, take_reserved},
    },
};

/// A lease of a [`Local`](super::Local) store.
#[derive(Debug)]
pub struct LocalLease {
    pub(super) store: Arc<LocalClient>,
    pub(super) terms: Terms,
    pub(super) granted: Granted,
    /// As in [`Sent`].
    pub(super) suspended_ns: u64,
}

/// When a request was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) at: Instant,
    /// The machine's total suspend time. A suspend extends the leases of this store.
    pub(super) suspended_ns: u64,
}

impl Sent {
    pub(super) fn now() -> Self {
        // In this order: a suspend in between must not lengthen the lease.
        let at = Instant::now();
        let suspended_ns = u64::try_from(clock::suspended().as_nanos()).unwrap_or(u64::MAX);
        Self { at, suspended_ns }
    }
}

impl LocalLease {
    /// Awaits a call that restarts the TTL.
    async fn prolong(
        &mut self,
        asked: impl Future<Output = Result<Option<Granted>>>,
    ) -> Result<()> {
        self.check_process()?;
        let sent = Sent::now();
        let Granted { ends, share, .. } = asked.await?.ok_or_else(|| not_held(&self.terms.name))?;
        // The store knows only the first token of a lease that was passed.
        self.granted = Granted { ends, share, ..self.granted };
        self.terms.renewed(sent.at);
        self.terms.share = self.granted.share;
        self.suspended_ns = sent.suspended_ns;
        Ok(())
    }

    /// A lease belongs to the process that acquired it. It may end with that process, even if a forked child lives on.
    fn check_process(&self) -> Result<()> {
        if !self.store.is_inherited() {
            return Ok(());
        }
        let name = &self.terms.name;
        let why = format!("`{name}` is held by the process from which this one was forked");
        Err(Error::new(ErrorKind::Lost, why))
    }
}

impl Lease for LocalLease {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.granted.token, store: self.store.store_id() }
    }

    fn suspended(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.suspended_ns))
    }

    fn version(&self) -> Option<u64> {
        Some(self.granted.ends)
    }

    async fn renew(&mut self) -> Result<()> {
        let (name, owner, ttl_ns) =
            (self.terms.name.clone(), self.terms.owner, nanos(self.terms.ttl));
        let (store, held) = (Arc::clone(&self.store), self.granted);
        let proof = store.own_proof();
        let step =
            move |tables: &mut Tables| tables.renew((&name, owner), ttl_ns, held, proof.as_deref());
        self.prolong(store.renew(step)).await
    }

    async fn release(&mut self) -> Result<()> {
        self.check_process()?;
        self.store.release(&self.terms.name, self.terms.owner, self.granted.ends).await
    }

    fn pass(&mut self) -> bool {
        take_reserved(&mut self.granted.token, &mut self.granted.reserved)
    }

    /// If others wait, `next` joins the queue by its own acquire: a place needs a waiter that listens.
    async fn swap(&mut self, next: &Request) -> Result<bool> {
        self.check_process()?;
        let (owner, seen) = (self.terms.owner, self.granted.ends);
        let (ask, sent) = (self.store.ask(next), Sent::now());
        match self.store.call_of_holder(move |tables| tables.swap(owner, seen, &ask)).await? {
            (Ended::Done, Some(granted)) => {
                self.terms = Terms::new(next.name(), next.owner(), next.ttl(), sent.at);
                (self.granted, self.suspended_ns) = (granted, sent.suspended_ns);
                Ok(true)
            }
            (Ended::Renewed(ends), _) => {
                self.store.release(&self.terms.name, owner, ends).await.map(|()| false)
            }
            (ended, _) => lost_unless(ended == Ended::Done, &self.terms.name).map(|()| false),
        }
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.check_process()?;
        let (name, owner) = (self.terms.name.clone(), self.terms.owner);
        // No lease ends at 0, so this only reads the real end.
        let read = self.store.call_of_holder(move |tables| tables.release(&name, owner, Some(0)));
        Ok(read.await? == Ended::Renewed(self.granted.ends))
    }

    async fn abandon(&mut self) -> Result<()> {
        self.check_process()?;
        let (name, owner) = (&self.terms.name, self.terms.owner);
        let released = self.store.release_unchanged(name, owner, self.granted.ends);
        lost_unless(released.await? == Ended::Done, name)
    }

    async fn detach(&mut self) -> Result<()> {
        let (name, owner, ttl_ns) =
            (self.terms.name.clone(), self.terms.owner, nanos(self.terms.ttl));
        let store = Arc::clone(&self.store);
        let proof = store.own_proof();
        let step = move |tables: &mut Tables| tables.detach(&name, owner, ttl_ns, proof.as_deref());
        self.prolong(store.call_of_holder(step)).await
    }
}
