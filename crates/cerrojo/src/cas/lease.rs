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
    clock::Instant,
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
    /// The writes of renewals that have failed since, each with a time before it left. One of them may have been made.
    unanswered: Vec<(WriteId, Instant)>,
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
            unanswered: Vec::new(),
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

    /// A far client may not win another race soon. So a write that an earlier call has made in vain counts, while it is young.
    async fn renew(&mut self) -> Result<()> {
        let (whose, ttl) = (self.whose(), self.terms.ttl);
        let Self { store, slot, unanswered, .. } = self;
        unanswered.retain(|(_, sent)| Instant::now().since(*sent) < ttl.get() / 3);
        let step = |draft: &mut Draft<'_>| {
            let made = |(write, sent): &(WriteId, Instant)| {
                Some((write.clone(), *sent, draft.share_renewed_by(whose, write)?))
            };
            if let Some(found) = unanswered.iter().find_map(made) {
                return Decision::Leave(Ok(Some(found)));
            }
            unanswered.push((draft.write_id().clone(), Instant::now()));
            match draft.renew(whose, ttl) {
                Decision::Write(renewed) => Decision::Write(renewed.map(|()| None)),
                Decision::Leave(lost) => Decision::Leave(lost.map(|()| None)),
            }
        };
        let changed = store.change(slot, Call::of_holder(), step).await?;
        let of_this_call = changed.written.map(|written| {
            let share = written.holder_of(whose.owner).map_or(self.terms.share, |own| own.share);
            (written.write, written.sent, share)
        });
        let (write, sent, share) =
            changed.value?.or(of_this_call).ok_or_else(|| not_held(&self.terms.name))?;
        self.terms.renewed(sent);
        (self.terms.share, self.write) = (share, write);
        self.unanswered.clear();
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
