//! The operator's calls.

use std::{collections::VecDeque, time::Duration};

use futures_util::future::try_join_all;
use tokio::sync::OnceCell;

use super::{
    change::Call,
    draft::{Decision, Draft, Whose},
    format::{FREE_BYTES, Record},
    records::{Key, Kind, Listed, Records},
    store::Store,
};
use crate::{
    Break, Error, ErrorKind, HolderInfo, LockName, Result, WaiterInfo,
    clock::Instant,
    net::request::{Answer, Cause},
    spi::CALL_LIMIT,
};

/// How many records are read at once.
const BATCH: usize = 16;
/// After this a prune starts nothing more, so that it answers within the time limit of a call.
const PRUNE_TIME: Duration = Duration::from_secs(CALL_LIMIT.as_secs() / 2);

/// The records of one kind, in the order of their names.
pub(super) struct Names<'a, R: Records> {
    store: &'a Store<R>,
    kind: Kind,
    after: Option<LockName>,
    /// The rest of the last page.
    listed: VecDeque<Listed>,
    has_last_page: bool,
}

impl<R: Records> Names<'_, R> {
    /// Up to `count` more that are wanted. Empty at the end.
    pub(super) async fn next(
        &mut self,
        count: usize,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Result<Vec<Listed>> {
        let mut found = Vec::new();
        while found.len() < count && !self.has_ended() {
            match self.listed.pop_front() {
                Some(listed) => found.extend(Some(listed).filter(&is_wanted)),
                None => self.read_page().await?,
            }
        }
        Ok(found)
    }

    async fn read_page(&mut self) -> Result<()> {
        let Self { store, kind, after, .. } = &*self;
        let page = store.repeat(|| store.records.list(*kind, after.as_ref())).await?;
        self.after = page.listed.last().map(|listed| listed.name.clone());
        (self.has_last_page, self.listed) =
            (page.is_last || self.after.is_none(), page.listed.into());
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.has_last_page && self.listed.is_empty()
    }
}

fn may_be_held(listed: &Listed) -> bool {
    listed.size_bytes.is_none_or(|size| !FREE_BYTES.contains(&size))
}

fn may_be_free(listed: &Listed) -> bool {
    listed.size_bytes.is_none_or(|size| FREE_BYTES.contains(&size))
}

impl<R: Records> Store<R> {
    pub(super) fn names(&self, kind: Kind, after: Option<&LockName>) -> Names<'_, R> {
        let (after, listed) = (after.cloned(), VecDeque::new());
        Names { store: self, kind, after, listed, has_last_page: false }
    }

    pub(super) async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        let step = |draft: &mut Draft<'_>| Decision::Leave(draft.holders().collect());
        Ok(self.change(&self.slots.of(name), Call::with_a_look(), step).await?.value)
    }

    pub(super) async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let step = |draft: &mut Draft<'_>| {
            draft.evict(None);
            Decision::Leave(draft.queue.infos())
        };
        Ok(self.change(&self.slots.of(name), Call::with_a_look(), step).await?.value)
    }

    pub(super) async fn break_waiter(
        &self,
        name: &LockName,
        id: &str,
    ) -> Result<Option<WaiterInfo>> {
        let mut first = None;
        let step = |draft: &mut Draft<'_>| {
            let removed = draft.queue.dismiss(id);
            let decision = Decision::write_if(removed.is_some(), ());
            // After a lost answer, the waiter may have left already.
            first = removed.or(first.take().filter(|_| draft.may_have_written));
            decision
        };
        let slot = self.slots.of(name);
        self.change(&slot, Call::with_a_look(), step).await?;
        slot.freed.notify_waiters();
        Ok(first)
    }

    pub(super) async fn list(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>> {
        let (mut names, mut held) = (self.names(Kind::Lock, after), Vec::new());
        while held.len() < limit && !names.has_ended() {
            let batch = names.next(BATCH.min(limit - held.len()), may_be_held).await?;
            let looks: Vec<_> = batch.iter().map(|listed| self.holders(&listed.name)).collect();
            held.extend(
                try_join_all(looks).await?.into_iter().filter_map(|all| all.into_iter().next()),
            );
        }
        Ok(held)
    }

    /// Breaks the holder that is shown as `only`, or all. A retry never hits a holder who came after the first look.
    pub(super) async fn break_holders(
        &self,
        name: &LockName,
        only: Option<&str>,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let (mut chosen, mut first) = (None::<Vec<Whose>>, None);
        let step = |draft: &mut Draft<'_>| {
            let victims = chosen.get_or_insert_with(|| draft.grants(only));
            first = first.take().or_else(|| draft.first_of(victims));
            // Only another library's holder has no token.
            if when == Break::AtExpiry && first.as_ref().is_some_and(|it| it.token.is_none()) {
                return Decision::Leave(false);
            }
            if victims.is_empty() {
                return Decision::Leave(true);
            }
            let is_changed = match when {
                // The holders of another store count as broken already, but learn of that only by a write.
                Break::AtExpiry => draft.close(victims) || draft.is_of_another_store(),
                Break::Now => {
                    let released = victims.iter().map(|victim| draft.release(*victim));
                    released.filter(|decision| matches!(decision, Decision::Write(_))).count() > 0
                }
            };
            // What is reported as free must not be renewed by a client that has not seen it end.
            Decision::write_if(is_changed || draft.has_ended_holders(), true)
        };
        let slot = self.slots.of(name);
        if !self.change(&slot, Call::with_a_look(), step).await?.value {
            let message = format!(
                "`{name}` is held by another library, which would go on renewing: only `break --now` takes it"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        slot.freed.notify_waiters();
        Ok(first.map(|holder| HolderInfo { broken: true, ..holder }))
    }

    /// Removes ended leases and dead waiters from their records, and deletes the records that have been free for long enough.
    pub(super) async fn prune(&self) -> Result<u64> {
        if self.settings.foreign_turn.is_some() {
            return Ok(0);
        }
        let end = Instant::now() + PRUNE_TIME;
        let now = self.repeat(|| self.confirm()).await?;
        let is_older = |listed: &Listed, age: Duration| match listed.written_secs.zip(now) {
            Some((written, now)) => age.is_zero() || written.saturating_add(age.as_secs()) < now,
            None => true,
        };
        // A holder that renews would use up the time of every prune.
        let margin = self.settings.clock_margin.unwrap_or_default();
        let may_clear = |listed: &Listed| may_be_held(listed) && is_older(listed, margin);
        let may_delete =
            |listed: &Listed| may_be_free(listed) && is_older(listed, self.settings.prune_after);
        let (mut names, can_delete, mut count) = (self.names(Kind::Lock, None), OnceCell::new(), 0);
        let prune_one = async |listed: Listed| {
            let delete = || self.delete(&listed.name, now, &can_delete);
            let is_cleared = may_clear(&listed) && self.clear(&listed.name).await?;
            // On a slow link, two more round trips would overrun the call's time limit. The next prune deletes it.
            let is_due = match is_cleared {
                true => self.settings.prune_after.is_zero() && Instant::now() < end,
                false => may_delete(&listed),
            };
            Result::<bool>::Ok(is_due && self.repeat(delete).await? || is_cleared)
        };
        while !names.has_ended() && Instant::now() < end {
            let batch = names.next(BATCH, |listed| may_clear(listed) || may_delete(listed)).await?;
            let pruned: Vec<_> = batch.into_iter().map(prune_one).collect();
            count += try_join_all(pruned).await?.into_iter().map(u64::from).sum::<u64>();
        }
        if !names.has_ended() {
            tell!(
                warn,
                store = self.settings.url,
                "the prune ran out of time before the last name"
            );
        }
        Ok(count)
    }

    async fn clear(&self, name: &LockName) -> Result<bool> {
        let step = |draft: &mut Draft<'_>| {
            draft.evict(None);
            let is_changed = draft.has_ended_holders() || draft.queue.is_changed();
            Decision::write_if(is_changed, is_changed)
        };
        Ok(self.change(&self.slots.of(name), Call::with_a_look(), step).await?.value)
    }

    /// Deletes a free record, on the condition of its version. A late deletion without a condition could remove the next holder's
    /// lock.
    async fn delete(
        &self,
        name: &LockName,
        now_secs: Option<u64>,
        can_delete: &OnceCell<bool>,
    ) -> Answer<bool> {
        let (key, prune_after) = (Key::Of(Kind::Lock, name), self.settings.prune_after);
        let old_secs = now_secs.unwrap_or(0).saturating_sub(prune_after.as_secs());
        let cannot_tell_age = old_secs == 0 && !prune_after.is_zero();
        if cannot_tell_age || !*can_delete.get_or_try_init(|| self.records.can_delete()).await? {
            return Ok(false);
        }
        let look = self.records.read(key).await?;
        let is_old = prune_after.is_zero() || look.written_secs.is_some_and(|secs| secs < old_secs);
        // A new record must begin above the tokens of this one.
        let is_outgrown = |record: &Record| match self.settings.has_tokens_by_time {
            true => record.outgrown_at_secs() <= old_secs,
            false => record.token < look.floor,
        };
        let is_spent = |record: Record| record.is_free() && is_old && is_outgrown(&record);
        let is_spent = self.parse(&look).ok().flatten().is_some_and(is_spent);
        let Some((_, version)) = look.found.as_ref().filter(|_| is_spent) else { return Ok(false) };
        match self.records.delete(key, version).await {
            Err(error) if error.cause == Cause::Conflict => Ok(false),
            deleted => deleted.map(|()| true),
        }
    }
}
