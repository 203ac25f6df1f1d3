//! One grant of the engine, and its end.

use std::{fmt, num::NonZeroU64, sync::Arc};

use super::{
    change::{Call, Written},
    draft::{Decision, Draft, Whose},
    records::Records,
    slot::Slot,
    store::Store,
};
use crate::{
    Error, ErrorKind, FencedGrant, FencingToken, OwnerId, Result, Ttl,
    net::write_id::WriteId,
    spi::{
        Lease, not_held,
        terms::{Terms, lost_unless, methods_from_terms},
    },
};

/// A lease of an [`Engine`](super::Engine).
pub struct EngineLease<R: Records> {
    store: Arc<Store<R>>,
    slot: Arc<Slot<R::Version>>,
    terms: Terms,
    token: NonZeroU64,
    /// The write that has started the present TTL.
    write: WriteId,
}

impl<R: Records> EngineLease<R> {
    /// The lease whose term a write has started.
    pub(super) fn new(
        store: &Arc<Store<R>>,
        slot: &Arc<Slot<R::Version>>,
        (owner, ttl): (OwnerId, Ttl),
        written: Option<Written>,
    ) -> Result<Self> {
        let written = written.ok_or_else(|| not_held(&slot.name))?;
        let own = written
            .holder_of(store.stored(owner))
            .and_then(|holder| Some((holder.token?, holder.share)));
        let (token, share) = own.ok_or_else(|| not_held(&slot.name))?;
        let terms = Terms { share, ..Terms::new(&slot.name, owner, ttl, written.sent) };
        Ok(Self {
            store: Arc::clone(store),
            slot: Arc::clone(slot),
            terms,
            token,
            write: written.write,
        })
    }

    fn whose(&self) -> Whose {
        Whose { owner: self.store.stored(self.terms.owner), token: Some(self.token) }
    }
}

impl<R: Records> Lease for EngineLease<R> {
    type Token = FencingToken;

    methods_from_terms!();

    fn grant(&self) -> FencedGrant {
        FencedGrant { number: self.token, store: self.store.id }
    }

    fn version(&self) -> Option<u64> {
        Some(self.write.number())
    }

    async fn renew(&mut self) -> Result<()> {
        let (whose, ttl) = (self.whose(), self.terms.ttl);
        let changed = self
            .store
            .change(&self.slot, Call::of_holder(), |draft| draft.renew(whose, ttl))
            .await?;
        changed.value?;
        let written = changed.written.ok_or_else(|| not_held(&self.terms.name))?;
        self.terms.renewed(written.sent);
        self.terms.share = written.holder_of(whose.owner).map_or(self.terms.share, |own| own.share);
        self.write = written.write;
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let whose = self.whose();
        free(&self.store, &self.slot, |draft| draft.release(whose)).await
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        let (whose, last) = (self.whose(), &self.write);
        let read = |draft: &mut Draft<'_>| Decision::Leave(!draft.has_other_term(whose, last));
        Ok(self.store.change(&self.slot, Call::of_holder(), read).await?.value)
    }

    async fn abandon(&mut self) -> Result<()> {
        let (whose, last) = (self.whose(), &self.write);
        free(&self.store, &self.slot, |draft| draft.abandon(whose, last)).await
    }
}

/// Ends a lease by `step`, which says whether it was held.
pub(super) async fn free<R: Records>(
    store: &Store<R>,
    slot: &Slot<R::Version>,
    step: impl Fn(&mut Draft<'_>) -> Decision<bool>,
) -> Result<()> {
    let step = |draft: &mut Draft<'_>| match step(draft) {
        Decision::Write(was_held) => Decision::Write(Some(was_held)),
        // Either our unanswered write released the lease and was overwritten since, or the lease was not held.
        Decision::Leave(_) if draft.may_have_written => Decision::Leave(None),
        Decision::Leave(was_held) => Decision::Leave(Some(was_held)),
    };
    let was_held = store.change(slot, Call::of_holder(), step).await?.value;
    slot.freed.notify_waiters();
    let unknown = || {
        let message = format!(
            "`{}` is not held by this owner now, but the answer to its release was lost",
            slot.name
        );
        Error::new(ErrorKind::Indeterminate, message)
    };
    lost_unless(was_held.ok_or_else(unknown)?, &slot.name)
}

impl<R: Records> fmt::Debug for EngineLease<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("EngineLease");
        shown.field("terms", &self.terms).field("token", &self.token).finish_non_exhaustive()
    }
}
