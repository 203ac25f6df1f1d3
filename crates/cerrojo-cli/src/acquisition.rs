//! Asks the store for the locks of one request.

use std::time::Duration;

use cerrojo::{
    AnyGuard, AnyLocker, BoundTo, Error, ErrorKind, Guards, HolderInfo, Result, Share, Ttl, Wait,
    clock,
};

use crate::{args::LockArgs, deadlock, names::Names};

/// Between the attempts of a request that must not queue up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The locks of one request.
pub(crate) type Held = Guards<AnyGuard>;

/// The parameters of an acquisition.
pub(crate) struct Acquisition<'a> {
    pub(crate) names: &'a Names,
    pub(crate) share: Share,
    pub(crate) ttl: Ttl,
    pub(crate) lock_args: &'a LockArgs,
    pub(crate) bound_to: BoundTo,
}

impl Acquisition<'_> {
    pub(crate) async fn acquire(&self, store: &AnyLocker) -> Result<Held> {
        match deadlock::check(store, self.names, self.share).await?.as_slice() {
            [] => self.ask(store, self.lock_args.waiting()).await,
            outer_holds => self.inside_of(outer_holds, store).await,
        }
    }

    /// A name that an enclosing run holds may refuse only once. The other names are polled until the wait is over.
    async fn inside_of(&self, outer_holds: &[HolderInfo], store: &AnyLocker) -> Result<Held> {
        let wait = self.lock_args.waiting();
        loop {
            let refusal = match self.ask(store, Wait::No).await {
                Err(error) if error.kind() == ErrorKind::Contended => error,
                answer => return answer,
            };
            if let Some(outer) = outer_holds.iter().find(|outer| is_about(&refusal, outer)) {
                return Err(deadlock::behind(outer.clone()));
            }
            if wait.is_over() {
                return Err(refusal);
            }
            wait.bound(clock::sleep(POLL_INTERVAL)).await;
        }
    }

    async fn ask(&self, store: &AnyLocker, wait: Wait) -> Result<Held> {
        let request = store.acquire_all(self.names.distinct()).share(self.share);
        request.ttl(self.ttl).wait(wait).bound_to(self.bound_to.clone()).await
    }
}

/// A refusal that names no holder may be about any name.
fn is_about(refusal: &Error, outer: &HolderInfo) -> bool {
    refusal.holder().is_none_or(|holder| holder.name == outer.name)
}

/// The guard of a request for one name.
pub(crate) fn only(held: Held) -> Result<AnyGuard> {
    held.into_iter().next().ok_or_else(|| Error::new(ErrorKind::Lost, "no lock was granted"))
}
