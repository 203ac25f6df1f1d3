//! One client's view of a store: its id, its clock, and how it reads a lock.

use std::{sync::Arc, time::Duration};

use tokio::sync::Semaphore;

use super::{
    format::{Marker, Record},
    records::{Content, Key, Kind, Look, Place, Records},
    settings::Settings,
    slot::{Known, Sighting, Slot, Slots},
};
use crate::{
    LockName, OwnerId, Result, StoreId,
    clock::Instant,
    net::request::{Answer, Cause, RequestError},
};

/// How many calls of each [`Lane`] run at once.
const CALLS_MAX: usize = 16;

/// Calls wait for their turn in two queues, so that waiters never delay a renewal.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Holders,
    Others,
}

pub(super) struct Store<R: Records> {
    pub(super) records: Arc<R>,
    pub(super) settings: Settings,
    pub(super) id: StoreId,
    /// This client cleans up after another one, and does not know which writes that one has sent.
    pub(super) is_successor: bool,
    pub(super) slots: Slots<R::Version>,
    for_holders: Semaphore,
    for_others: Semaphore,
}

/// The store's id and time; `None` if there is no store.
pub(crate) async fn read_id(records: &impl Records) -> Answer<Option<(StoreId, Option<u64>)>> {
    let look = records.read(Key::Store).await?;
    let Some((text, _)) = look.found else { return Ok(None) };
    let in_marker =
        |error: RequestError| RequestError::new(error.cause, format!("`store`: {error}"));
    Ok(Some((Marker::read(&text).map_err(in_marker)?, look.now_secs)))
}

/// Makes the store unless it is there. The id is read back, since a store may have one of its own.
pub(super) async fn make_id(records: &impl Records) -> Answer<StoreId> {
    if let Some((id, _)) = read_id(records).await? {
        return Ok(id);
    }
    records.write(Key::Store, &Content::of(Marker::text(StoreId::random())), None).await?;
    Ok(read_id(records).await?.ok_or_else(RequestError::conflict)?.0)
}

impl<R: Records> Store<R> {
    pub(super) fn new(records: Arc<R>, settings: Settings, id: StoreId) -> Self {
        let [for_holders, for_others] = [CALLS_MAX; 2].map(Semaphore::new);
        let slots = Slots::default();
        Self { records, settings, id, is_successor: false, slots, for_holders, for_others }
    }

    /// A client that waits for no call of this one.
    pub(super) fn successor(&self) -> Self {
        let new = Self::new(Arc::clone(&self.records), self.settings.clone(), self.id);
        Self { is_successor: true, ..new }
    }

    /// The owner as the records have it.
    pub(super) fn stored(&self, owner: OwnerId) -> OwnerId {
        (self.settings.stored_owner)(owner)
    }

    pub(super) fn lane(&self, lane: Lane) -> &Semaphore {
        match lane {
            Lane::Holders => &self.for_holders,
            Lane::Others => &self.for_others,
        }
    }

    /// Repeats a request that does no harm twice, within the time limit of a call.
    pub(super) async fn repeat<T, F>(&self, request: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Answer<T>>,
    {
        self.settings.patience().repeat(request).await.map_err(|error| error.at(&self.settings.url))
    }

    /// Reads the record of a lock.
    pub(super) async fn look(&self, name: &LockName, known: &mut Known<R::Version>) -> Answer<()> {
        let asked_at = Instant::now();
        let look = self.records.read(Key::Of(Kind::Lock, name)).await?;
        self.learn(look, asked_at, known).await
    }

    /// Makes the version of a look the known one. It was current at some time after `asked_at`.
    async fn learn(
        &self,
        look: Look<R::Version>,
        asked_at: Instant,
        known: &mut Known<R::Version>,
    ) -> Answer<()> {
        let (record, margin) = (self.parse(&look)?, self.settings.clock_margin);
        let mut secs = look.now_secs;
        if let Some(record) = &record {
            // The store may have been made anew over its old locks. Their holders still count.
            if record.store != self.id {
                self.confirm().await?;
            }
            let needs_time = margin.is_some() && known.view.watch.needs_time(record, asked_at)
                || !record.waiters.is_empty() && known.view.store_time.is_none();
            if secs.is_none() && needs_time {
                secs = self.records.now_secs().await.ok().flatten();
            }
        }
        let time = secs.map(Duration::from_secs);
        let sighting = Sighting {
            time,
            trusted_time: time.zip(margin).map(|(time, margin)| time.saturating_sub(margin)),
            written_secs: look.written_secs,
            is_full: look.found.as_ref().is_some_and(|(text, _)| self.settings.is_full(text)),
            ..Sighting::after(asked_at)
        };
        known.view.store_time = secs.map(|secs| (secs, Instant::now())).or(known.view.store_time);
        (known.view.floor, known.view.margin) = (look.floor, margin.unwrap_or_default());
        known.learn(record, look.found.map(|(_, version)| version).or(look.missing), sighting);
        Ok(())
    }

    /// Waits for a version after the one with this [number](super::slot::View::number). False: only a look can tell if there is one.
    pub(super) async fn next_version(
        &self,
        slot: &Slot<R::Version>,
        seen: u64,
        place: Place,
    ) -> bool {
        let version = match &*slot.known.lock().await {
            known if known.view.number != seen => return true,
            known => known.version.clone(),
        };
        let Some(version) = version else { return std::future::pending().await };
        let Some(look) = self.records.changed(&slot.name, &version, place).await else {
            return false;
        };
        let mut known = slot.known.lock().await;
        let Some(asked_at) = known.asked_at else { return false };
        // The new version came after the known one, so it was current after that was asked for.
        known.view.number != seen
            || self.settings.patience().bound(self.learn(look, asked_at, &mut known)).await.is_ok()
    }

    /// The record of a lock, with the values that come from the look. The next write stores them.
    pub(super) fn parse(&self, look: &Look<R::Version>) -> Answer<Option<Record>> {
        let Some((text, _)) = &look.found else { return Ok(None) };
        let mut record = match look.foreign.is_some() && text.is_empty() {
            true => Record::new(self.id),
            false => Record::read(text, look.written_secs)?,
        };
        look.foreign.iter().for_each(|foreign| record.overrule(foreign, look.written_secs));
        if self.settings.has_tokens_by_time {
            record.take_token_from(look.written_secs.unwrap_or(0))?;
        } else if look.floor.is_none() {
            return Err(RequestError::invalid("the store has given no floor for the next token"));
        } else if record.store != self.id {
            // A copy from another store may count far above our floors. Our tokens would fall when it is deleted.
            record.token = None;
            // Its holders keep others out until they end. A renewal would pair their tokens with our id.
            record.holders.iter_mut().for_each(|holder| holder.closing |= holder.token.is_some());
        }
        Ok(Some(record))
    }

    /// Fails unless the store is still the one that was opened. Returns its time, if the answer has one.
    pub(super) async fn confirm(&self) -> Answer<Option<u64>> {
        let what = match read_id(&*self.records).await? {
            Some((id, time)) if id == self.id => return Ok(time),
            Some(_) => "another store has replaced the one that was opened: connect again",
            None => "the store was removed: run `cerrojo store init`, and connect again",
        };
        Err(RequestError::new(Cause::Corrupt, what))
    }
}
