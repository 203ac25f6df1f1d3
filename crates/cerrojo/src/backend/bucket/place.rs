//! The engine's records as the objects below a prefix, and the tests of a server before a store is made there.

use std::time::Duration;

use futures_util::TryStreamExt;

use super::keys::Keys;
use crate::{
    LockName,
    cas::{Content, Key, Kind, Listed, Look, Page, Records, Settings, read_id},
    clock::Instant,
    net::{
        request::{Answer, Patience, RequestError},
        write_id::WriteId,
    },
    objects::{
        probe,
        requests::Objects,
        values::{Condition, Version},
    },
    runtime::mutex::Mutex,
};

/// If a store's answers have no date, its clock is read at most once in this time.
const CLOCK_READ_EVERY: Duration = Duration::from_secs(5);
/// A server's page has 1,000 keys. It starts a few keys early, and the client reads one ahead.
const PAGE_MAX: usize = 950;

/// A bucket and a prefix, with or without a store.
pub(super) struct Place {
    objects: Objects,
    keys: Keys,
    last_clock_reading: Mutex<Option<(Instant, u64)>>,
}

impl Place {
    pub(super) fn new(objects: Objects, keys: Keys) -> Self {
        Self { objects, keys, last_clock_reading: Mutex::default() }
    }

    pub(super) fn url(&self) -> String {
        self.objects.url_of(self.keys.prefix())
    }

    /// Tries the server's conditions and its clock.
    pub(super) async fn check(&self, settings: &Settings) -> Answer<()> {
        settings.patience().repeat(|| read_id(self)).await?;
        let probes = self.keys.probes();
        probe::check_writes(&self.objects, &probes, Patience::of(probe::LIMIT)).await?;
        self.check_clock(settings).await?;
        if settings.patience().repeat(|| probe::recreates(&self.objects, &probes)).await? {
            tell!(
                warn,
                store = self.url(),
                "this server lets a late write bring a deleted object back: never delete a lock's object, or tokens can go back"
            );
        }
        Ok(())
    }

    /// Refuses a server whose `Date` is ahead of its `Last-Modified`. A proxy with its own clock can make a young object look
    /// old.
    async fn check_clock(&self, settings: &Settings) -> Answer<()> {
        let Some(margin) = settings.clock_margin else { return Ok(()) };
        let start = Instant::now();
        let (written, now) = settings.patience().repeat(|| self.read_clock()).await?;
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

impl Records for Place {
    type Version = Version;

    async fn read(&self, key: Key<'_>) -> Answer<Look<Version>> {
        let Some(object) = self.objects.get(&self.keys.of(key)).await? else {
            return Ok(Look::new(None));
        };
        let text = String::from_utf8_lossy(&object.bytes).into_owned();
        Ok(Look::new(Some((text, object.version)))
            .with_times(Some(object.modified_secs), object.now_secs))
    }

    async fn write(&self, key: Key<'_>, new: &Content, old: Option<&Version>) -> Answer<Version> {
        self.objects.put(&self.keys.of(key), new.text.clone().into(), Condition::as_read(old)).await
    }

    async fn delete(&self, key: Key<'_>, old: &Version) -> Answer<()> {
        self.objects.delete(&self.keys.of(key), Some(old.clone())).await
    }

    async fn list(&self, kind: Kind, after: Option<&LockName>) -> Answer<Page> {
        let folder = self.keys.folder(kind);
        let after = after.map_or_else(|| folder.0.clone(), |name| folder.key(name));
        let (mut objects, mut listed) = (self.objects.list(&folder.0, &after).await?, Vec::new());
        while let Some(object) = objects.try_next().await? {
            let named = folder.name_of(&object.key).map(Listed::new);
            listed.extend(named.map(|it| it.with_details(object.size_bytes, object.modified_secs)));
            if listed.len() == PAGE_MAX && self.objects.lists_by_pages() {
                return Ok(Page { listed, is_last: false });
            }
        }
        Ok(Page { listed, is_last: true })
    }

    async fn can_delete(&self) -> Answer<bool> {
        probe::deletes_safely(&self.objects, &self.keys.probes()).await
    }

    /// Reads the clock by a write.
    async fn now_secs(&self) -> Answer<Option<u64>> {
        let last = *self.last_clock_reading.lock();
        if let Some((_, secs)) = last.filter(|(at, _)| Instant::now().since(*at) < CLOCK_READ_EVERY)
        {
            return Ok(Some(secs));
        }
        let (secs, _) = self.read_clock().await?;
        *self.last_clock_reading.lock() = Some((Instant::now(), secs));
        Ok(Some(secs))
    }
}
