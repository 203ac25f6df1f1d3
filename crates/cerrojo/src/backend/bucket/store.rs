//! One client's view of a store: its options, its id, its clock, and how it reads a lock.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{
    format::{self, FORMAT, Keys, Record},
    slot::{Known, Sighting, Slots},
};
use crate::{
    StoreId,
    clock::Instant,
    net::{
        request::{Answer, Cause, Patience, RequestError},
        url::Parsed,
        write_id::{WriteId, as_text},
    },
    objects::{address::Address, probe, requests::Objects, values::Condition},
    runtime::mutex::Mutex,
    spi::CALL_LIMIT,
};

/// How many calls of each [`Lane`] run at once. Each needs one connection.
const CALLS_MAX: usize = 16;
/// If a store's answers have no date, its clock is read at most once in this time.
const CLOCK_READ_EVERY: Duration = Duration::from_secs(5);

/// Calls wait for a connection in two queues, so that waiters never delay a renewal.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Holders,
    Others,
}

/// A bucket and a prefix, with or without a store.
pub(super) struct Place {
    pub(super) objects: Objects,
    pub(super) keys: Keys,
    pub(super) config: Config,
    pub(super) kind: &'static str,
}

/// The object that says that a store is there.
#[derive(Serialize, Deserialize)]
struct Marker {
    v: u32,
    #[serde(with = "as_text")]
    id: StoreId,
}

impl Place {
    pub(super) fn url(&self) -> String {
        self.objects.url_of(self.keys.prefix())
    }

    pub(super) fn patience(&self) -> Patience {
        Patience::of(self.config.call_limit)
    }

    /// The store's id and time; `None` if there is no store.
    pub(super) async fn marker(&self) -> Answer<Option<(StoreId, Option<u64>)>> {
        let Some(object) = self.objects.get(&self.keys.store()).await? else { return Ok(None) };
        let in_marker =
            |error: RequestError| RequestError::new(error.cause, format!("`store`: {error}"));
        Ok(Some((format::parse::<Marker>(&object.bytes).map_err(in_marker)?.id, object.now_secs)))
    }

    /// Tries the server's conditions, and then creates the store unless it is there.
    pub(super) async fn init(&self) -> Answer<StoreId> {
        self.patience().repeat(|| self.marker()).await?;
        probe::check_writes(&self.objects, &self.keys.probes(), Patience::of(probe::LIMIT)).await?;
        self.check_clock().await?;
        let probes = self.keys.probes();
        if self.patience().repeat(|| probe::recreates(&self.objects, &probes)).await? {
            tell!(
                warn,
                store = self.url(),
                "this server lets a late write bring a deleted object back: never delete a lock's object, or tokens can go back"
            );
        }
        let marker = Marker { v: FORMAT, id: StoreId::random() };
        let create = async || match self.marker().await? {
            Some((id, _)) => Ok(id),
            None => {
                let bytes = serde_json::to_vec(&marker).unwrap_or_default().into();
                self.objects
                    .put(&self.keys.store(), bytes, Condition::Absent)
                    .await
                    .map(|_| marker.id)
            }
        };
        self.patience().repeat(&create).await
    }

    /// Refuses a server whose `Date` is ahead of its `Last-Modified`. A proxy with its own clock can make a young object look
    /// old.
    async fn check_clock(&self) -> Answer<()> {
        let Some(margin) = self.config.clock_margin else { return Ok(()) };
        let start = Instant::now();
        let (written, now) = self.patience().repeat(|| self.read_clock()).await?;
        let age = Duration::from_secs(now.map_or(0, |now| now.saturating_sub(written)));
        if age <= Instant::now().since(start) + Duration::from_secs(1) + margin {
            return Ok(());
        }
        Err(RequestError::invalid(format!(
            "the server's `Date` is {age:?} ahead of its `Last-Modified`: set its clocks, or give \
             every client the option `clock_margin_ms=off`"
        )))
    }

    /// Writes an object, and returns its `Last-Modified` and the `Date` of the answer.
    async fn read_clock(&self) -> Answer<(u64, Option<u64>)> {
        let key = self.keys.clock();
        self.objects.put(&key, WriteId::random().to_string().into(), Condition::Always).await?;
        let object = self.objects.get(&key).await?.ok_or_else(RequestError::conflict)?;
        Ok((object.modified_secs, object.now_secs))
    }
}

pub(super) struct Store {
    pub(super) place: Arc<Place>,
    pub(super) id: StoreId,
    /// This client cleans up after another one, and does not know which writes that one has sent.
    pub(super) is_successor: bool,
    pub(super) slots: Slots,
    for_holders: Semaphore,
    for_others: Semaphore,
    last_clock_reading: Mutex<Option<(Instant, u64)>>,
}

impl Store {
    pub(super) fn new(place: Arc<Place>, id: StoreId) -> Self {
        let [for_holders, for_others] = [CALLS_MAX; 2].map(Semaphore::new);
        let (slots, last_clock_reading) = Default::default();
        Self { place, id, is_successor: false, slots, for_holders, for_others, last_clock_reading }
    }

    /// A client that waits for no call of this one.
    pub(super) fn successor(&self) -> Self {
        Self { is_successor: true, ..Self::new(Arc::clone(&self.place), self.id) }
    }

    pub(super) fn lane(&self, lane: Lane) -> &Semaphore {
        match lane {
            Lane::Holders => &self.for_holders,
            Lane::Others => &self.for_others,
        }
    }

    /// Reads the object of a lock.
    pub(super) async fn look(&self, key: &str, known: &mut Known) -> Answer<()> {
        let asked_at = Instant::now();
        let object = self.place.objects.get(key).await?;
        let mut time = object.as_ref().and_then(|object| object.now_secs);
        let read = object.map(|object| Answer::Ok((Record::read(&object)?, object.version)));
        let (current, margin) = (read.transpose()?, self.place.config.clock_margin);
        if let Some((record, _)) = &current {
            // The store may have been made anew over its old locks. Their holders and tokens still count.
            if record.store != self.id {
                self.confirm().await?;
            }
            if time.is_none() && margin.is_some() && known.watch.needs_time(record, asked_at) {
                time = self.time_by_a_write().await.ok();
            }
        }
        let trusted_time =
            time.zip(margin).map(|(secs, margin)| Duration::from_secs(secs).saturating_sub(margin));
        known.store_time = time.map(|secs| (secs, Instant::now()));
        known.learn(current, Sighting { asked_at, answered_at: Instant::now(), trusted_time });
        Ok(())
    }

    /// Fails unless the store is still the one that was opened. Returns its time, if the answer has one.
    pub(super) async fn confirm(&self) -> Answer<Option<u64>> {
        let what = match self.place.marker().await? {
            Some((id, time)) if id == self.id => return Ok(time),
            Some(_) => "another store has replaced the one that was opened: connect again",
            None => "the store was removed: run `cerrojo store init`, and connect again",
        };
        Err(RequestError::new(Cause::Corrupt, what))
    }

    /// A time that the store's clock has reached.
    pub(super) async fn time_by_a_write(&self) -> Answer<u64> {
        let last = *self.last_clock_reading.lock();
        if let Some((_, secs)) = last.filter(|(at, _)| Instant::now().since(*at) < CLOCK_READ_EVERY)
        {
            return Ok(secs);
        }
        let (secs, _) = self.place.read_clock().await?;
        *self.last_clock_reading.lock() = Some((Instant::now(), secs));
        Ok(secs)
    }
}

pub(super) const OPTIONS: &[&str] = &["poll_ms", "clock_margin_ms", "call_limit_ms"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Config {
    /// The longest pause of a waiter, before jitter. `None`: it depends on the holder's TTL.
    pub(super) poll: Option<Duration>,
    /// By how much the clocks of the store's servers may differ. `None`: they are not trusted at all.
    pub(super) clock_margin: Option<Duration>,
    pub(super) call_limit: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self { poll: None, clock_margin: Some(Duration::from_secs(10)), call_limit: CALL_LIMIT }
    }
}

impl Config {
    /// Takes its options from the address.
    pub(super) fn of(address: &mut Address) -> Parsed<Self> {
        let mut config = Self::default();
        // A look at a file costs nothing.
        let poll = address.is_folder().then_some(Duration::from_millis(250));
        let options = &mut address.options;
        config.poll = options.number("poll_ms")?.map(Duration::from_millis).or(poll);
        config.call_limit = options.call_limit(config.call_limit)?;
        config.clock_margin = match options.take("clock_margin_ms").as_deref() {
            None => config.clock_margin,
            Some("off") => None,
            Some(text) => {
                let millis =
                    text.parse().map_err(|_| "`clock_margin_ms` must be a number or `off`")?;
                Some(Duration::from_millis(millis))
            }
        };
        Ok(config)
    }

    pub(super) fn longest_pause(&self, holders_ttl: Duration) -> Duration {
        self.poll.unwrap_or((holders_ttl / 6).min(Duration::from_secs(5)))
    }

    pub(super) fn checked(self) -> Parsed<Self> {
        let (poll, day) = (self.longest_pause(Duration::MAX), Duration::from_secs(86_400));
        if !(Duration::from_millis(5)..=Duration::from_secs(3_600)).contains(&poll) {
            return Err(format!(
                "the pause between polls must be from 5 ms to 1 hour, not {poll:?}"
            ));
        }
        match self.clock_margin {
            Some(margin) if margin > day => {
                Err(format!("the clock margin must be at most a day, not {margin:?}"))
            }
            _ => Ok(self),
        }
    }
}
