//! The operator's calls on a bucket.

use std::time::Duration;

use futures_util::{StreamExt, future::try_join_all, stream::BoxStream};
use tokio::sync::OnceCell;

use super::{
    change::Call,
    draft::{Decision, Draft, Whose},
    format::{FREE_BYTES, Folder, Record},
    store::Store,
};
use crate::{
    Break, HolderInfo, LockName, Result,
    clock::Instant,
    net::request::{Answer, Cause, RequestError},
    objects::{probe, values::Listed},
    spi::CALL_LIMIT,
};

/// How many objects are read at once.
const BATCH: usize = 16;
/// A free name is deleted after this time. The store's clock would have to go back as far to repeat a token.
const PRUNE_AFTER_SECS: u64 = 86_400;
/// After this a prune starts nothing more, so that it answers within the time limit of a call.
const PRUNE_TIME: Duration = Duration::from_secs(CALL_LIMIT.as_secs() / 2);

/// The objects of a folder, in the order of their names.
pub(super) struct Names<'a> {
    store: &'a Store,
    folder: Folder,
    after: String,
    listed: Option<BoxStream<'static, Answer<Listed>>>,
    has_ended: bool,
}

impl<'a> Names<'a> {
    pub(super) fn after(store: &'a Store, folder: Folder, name: Option<&LockName>) -> Self {
        let after = name.map_or_else(|| folder.0.clone(), |name| folder.key(name));
        Self { store, folder, after, listed: None, has_ended: false }
    }

    /// Up to `count` more that are wanted. Empty at the end.
    pub(super) async fn next(
        &mut self,
        count: usize,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Result<Vec<(LockName, Listed)>> {
        let (place, mut found) = (&self.store.place, Vec::new());
        let mut patience = place.patience();
        while found.len() < count && !self.has_ended {
            match patience.bound(self.next_object()).await {
                Ok(Some(object)) if is_wanted(&object) => {
                    found.extend(self.folder.name_of(&object.key).map(|name| (name, object)));
                }
                Ok(object) => self.has_ended = object.is_none(),
                Err(error) => {
                    patience.after(error).await.map_err(|error| error.at(&place.url()))?;
                }
            }
        }
        Ok(found)
    }

    /// After an error, the list begins again behind the last key.
    async fn next_object(&mut self) -> Answer<Option<Listed>> {
        let place = &self.store.place;
        let mut listed = match self.listed.take() {
            Some(listed) => listed,
            None => place.objects.list(&self.folder.0, &self.after).await?,
        };
        let Some(object) = listed.next().await.transpose()? else { return Ok(None) };
        (self.listed, self.after) = (Some(listed), object.key.clone());
        Ok(Some(object))
    }
}

fn may_be_held(object: &Listed) -> bool {
    !FREE_BYTES.contains(&object.size_bytes)
}

impl Store {
    pub(super) async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        let step = |draft: &mut Draft<'_>| Decision::Leave(draft.holders().collect());
        Ok(self.change(&self.slots.of(name), Call::with_a_look(), step).await?.value)
    }

    pub(super) async fn list(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>> {
        let (mut names, mut held) =
            (Names::after(self, self.place.keys.locks(), after), Vec::new());
        while held.len() < limit && !names.has_ended {
            let batch = names.next(BATCH.min(limit - held.len()), may_be_held).await?;
            let looks: Vec<_> = batch.iter().map(|(name, _)| self.holders(name)).collect();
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
        let mut chosen: Option<(Vec<Whose>, Vec<HolderInfo>)> = None;
        let step = |draft: &mut Draft<'_>| {
            let (victims, shown) = chosen.get_or_insert_with(|| {
                let all = draft.grants().zip(draft.holders());
                all.filter(|(_, holder)| only.is_none_or(|only| holder.owner == only)).unzip()
            });
            let first = shown.first().map(|holder| HolderInfo { broken: true, ..holder.clone() });
            let is_changed = match when {
                Break::AtExpiry => draft.close(victims),
                Break::Now => {
                    let released = victims.iter().map(|victim| draft.release(*victim));
                    released.filter(|decision| matches!(decision, Decision::Write(_))).count() > 0
                }
            };
            // What is reported as free must not be renewed by a client that has not seen it end.
            Decision::write_if(is_changed || draft.has_ended_holders(), first)
        };
        let slot = self.slots.of(name);
        let first = self.change(&slot, Call::with_a_look(), step).await?.value;
        slot.freed.notify_waiters();
        Ok(first)
    }

    /// Removes ended leases from their objects, and deletes the objects that have been free for a day.
    pub(super) async fn prune(&self) -> Result<u64> {
        let (end, failed) =
            (Instant::now() + PRUNE_TIME, |error: RequestError| error.at(&self.place.url()));
        let now = self.place.patience().repeat(|| self.confirm()).await.map_err(failed)?;
        let old_secs = now.unwrap_or(0).saturating_sub(PRUNE_AFTER_SECS);
        let (mut names, may_delete, mut count) =
            (Names::after(self, self.place.keys.locks(), None), OnceCell::new(), 0);
        let prune_one = async |name: LockName, object: Listed| match may_be_held(&object) {
            true => self.clear(&name).await,
            false => self.delete(&object.key, old_secs, &may_delete).await.map_err(failed),
        };
        let margin_secs = self.place.config.clock_margin.unwrap_or_default().as_secs();
        let is_due = |object: &Listed| match may_be_held(object) {
            // A holder that renews would use up the time of every prune.
            true => now.is_none_or(|now| object.modified_secs.saturating_add(margin_secs) < now),
            false => object.modified_secs < old_secs,
        };
        while !names.has_ended && Instant::now() < end {
            let batch = names.next(BATCH, is_due).await?;
            let pruned: Vec<_> =
                batch.into_iter().map(|(name, object)| prune_one(name, object)).collect();
            count += try_join_all(pruned).await?.into_iter().map(u64::from).sum::<u64>();
        }
        if !names.has_ended {
            tell!(warn, store = self.place.url(), "the prune ran out of time before the last name");
        }
        Ok(count)
    }

    async fn clear(&self, name: &LockName) -> Result<bool> {
        let step = |draft: &mut Draft<'_>| {
            Decision::write_if(draft.has_ended_holders(), draft.has_ended_holders())
        };
        Ok(self.change(&self.slots.of(name), Call::with_a_look(), step).await?.value)
    }

    /// Deletes a free object, on the condition of its version. A late deletion without a condition could remove the next holder's
    /// lock.
    async fn delete(&self, key: &str, old_secs: u64, may_delete: &OnceCell<bool>) -> Answer<bool> {
        let (objects, probes) = (&self.place.objects, self.place.keys.probes());
        let attempt = async || {
            if !*may_delete.get_or_try_init(|| probe::deletes_safely(objects, &probes)).await? {
                return Ok(false);
            }
            let Some(object) = objects.get(key).await? else { return Ok(false) };
            let is_spent =
                |record: Record| record.holders.is_empty() && record.outgrown_at_secs() <= old_secs;
            if !Record::read(&object).is_ok_and(is_spent) {
                return Ok(false);
            }
            match objects.delete(key, Some(object.version)).await {
                Err(error) if error.cause == Cause::Conflict => Ok(false),
                deleted => deleted.map(|()| true),
            }
        };
        self.place.patience().repeat(&attempt).await
    }
}
