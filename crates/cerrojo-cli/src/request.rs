//! Asks the store for the locks of one request.

use std::time::Duration;

use cerrojo::{
    AnyGuard, AnyLocker, BoundTo, Error, ErrorKind, Guards, Result, Share, Ttl, Wait, clock,
};

use crate::{
    args::LockArgs,
    enclosing::OuterHolds,
    names::Names,
    output::Output,
    progress::{Awaited, with_progress},
};

/// The pause of [`retry_while_total_differs`].
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The locks of one request.
pub(crate) type Held = Guards<AnyGuard>;

/// What a command asks of the store.
pub(crate) struct CommandRequest<'a> {
    pub(crate) names: &'a Names,
    pub(crate) share: Share,
    pub(crate) ttl: Ttl,
    pub(crate) lock_args: &'a LockArgs,
    pub(crate) bound_to: BoundTo,
}

impl CommandRequest<'_> {
    /// Waits for the locks, and reports a long wait on stderr. Dropping the future leaves the store's queue.
    pub(crate) async fn acquire(&self, store: &AnyLocker, output: Output) -> Result<Held> {
        let Self { names, share, lock_args, .. } = *self;
        let answer = self.acquire_silently(store, lock_args.waiting());
        with_progress(Awaited { store, names, share }, lock_args, output, answer).await
    }

    pub(crate) async fn acquire_silently(&self, store: &AnyLocker, wait: Wait) -> Result<Held> {
        let Self { names, share, lock_args, .. } = *self;
        let outer_holds = OuterHolds::read(store, names, share, lock_args).await?;
        let held =
            retry_while_total_differs(lock_args, || self.ask(store, &outer_holds, wait)).await;
        held.map_err(|error| outer_holds.explain(error))
    }

    async fn ask(&self, store: &AnyLocker, outer_holds: &OuterHolds, wait: Wait) -> Result<Held> {
        let bound_to = self.bound_to.clone();
        let names = self.names.iter().filter(|name| !outer_holds.blocks(name));
        if self.names.is_choice() {
            let request = store.acquire_any(names).without_waiting_for(outer_holds.shared_names());
            return request
                .share(self.share)
                .ttl(self.ttl)
                .wait(wait)
                .bound_to(bound_to)
                .await
                .map(Held::from);
        }
        let request = store.acquire_all(names).without_waiting_for(outer_holds.shared_names());
        request.share(self.share).ttl(self.ttl).wait(wait).bound_to(bound_to).await
    }
}

/// Retries a request for permits while the name is in use with another total: every 250 ms, until `--wait` ends.
/// Without `--wait` there is no retry, because a mistaken total would then never be reported.
pub(crate) async fn retry_while_total_differs<T, F>(
    lock_args: &LockArgs,
    ask: impl Fn() -> F,
) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    loop {
        let is_last = lock_args.wait.is_none() || lock_args.waiting().is_over();
        match ask().await {
            Err(error) if error.other_total().is_some() && !is_last => {
                lock_args.waiting().bound(clock::sleep(POLL_INTERVAL)).await;
            }
            answer => return answer,
        }
    }
}

/// The guard of a request for one name.
pub(crate) fn only(held: Held) -> Result<AnyGuard> {
    held.into_iter().next().ok_or_else(|| Error::new(ErrorKind::Lost, "no lock was granted"))
}
