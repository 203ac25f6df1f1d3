//! Names with several holders: the steps that these cases have in common.

pub(super) mod crowds;
pub(super) mod leases;
pub(super) mod permits;
pub(super) mod readers;
pub(super) mod reasons;

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::{
    ErrorKind, Locker, Result, Share, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, soon},
        harness::Harness,
        site::{GuardOf, Site, job},
    },
};

/// Clients of the name [`job`], with a TTL that does not end during a case.
struct Clients<H: Harness> {
    site: Site<H>,
    /// Looks at the store, and makes the requests that do not wait.
    locker: Locker<H::Backend>,
}

/// A request that waits in a task of its own.
struct Waiting<H: Harness>(JoinHandle<Result<GuardOf<H>>>);

impl<H: Harness> Clients<H> {
    async fn of(site: Site<H>) -> Result<Self> {
        Ok(Self { locker: site.locker().await?, site })
    }

    /// Takes a share that must be free.
    async fn take(&self, share: Share) -> Result<GuardOf<H>> {
        self.locker.try_acquire(job()?).share(share).ttl(self.site.long_ttl()).await
    }

    /// Takes a share that is free, or about to be.
    async fn take_soon(&self, share: Share) -> Result<GuardOf<H>> {
        let request = self.locker.acquire(job()?).share(share).behind_own_holds();
        request.ttl(self.site.long_ttl()).wait(PATIENCE).await
    }

    async fn is_refused(&self, share: Share) -> Result<bool> {
        match self.take(share).await {
            Err(error) if error.kind() == ErrorKind::Contended => Ok(true),
            granted => granted?.release().await.map(|()| false),
        }
    }

    /// Asks on a connection of its own, and returns when the store lists it as its waiter number `place`.
    async fn queue(&self, share: Share, place: usize) -> Result<Waiting<H>, Failure> {
        self.queue_on(self.site.locker().await?, share, place).await
    }

    async fn queue_on(
        &self,
        locker: Locker<H::Backend>,
        share: Share,
        place: usize,
    ) -> Result<Waiting<H>, Failure> {
        let ttl = self.site.long_ttl();
        let request = async move { locker.acquire(job()?).share(share).ttl(ttl).await };
        let waiting = Waiting(tokio::spawn(request));
        let listed = async {
            while !waiting.has_ended() && self.locker.waiters(job()?).await?.len() != place {
                clock::sleep(Duration::from_millis(5)).await;
            }
            Result::<()>::Ok(())
        };
        soon("the waiter is listed", listed).await??;
        check!(!waiting.has_ended(), "`{share}` did not wait");
        Ok(waiting)
    }

    /// The shares of the holders.
    async fn held(&self) -> Result<Vec<Share>> {
        Ok(self.locker.holders(job()?).await?.iter().map(|holder| holder.share).collect())
    }
}

impl<H: Harness> Waiting<H> {
    fn has_ended(&self) -> bool {
        self.0.is_finished()
    }

    async fn enters(mut self) -> Result<GuardOf<H>, Failure> {
        Ok(soon("the waiter enters", &mut self.0).await???)
    }

    /// Gives a wrong grant the time to arrive.
    async fn still_waits(&self, why: &str) -> Verdict {
        clock::sleep(Duration::from_millis(100)).await;
        check!(!self.has_ended(), "{why}");
        Ok(())
    }
}

impl<H: Harness> Drop for Waiting<H> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
