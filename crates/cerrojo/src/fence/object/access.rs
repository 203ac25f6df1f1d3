//! The requests of one access to a fenced object.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use hyper::body::Bytes;

use super::{
    error::ObjectError,
    head::{Fate, Head, data_key},
};
use crate::{
    LockName, clock,
    fence::PresentedGrant,
    net::{
        request::{Answer, Cause, Patience, RequestError},
        write_id::WriteId,
    },
    objects::{
        probe,
        requests::Objects,
        values::{Condition, Version},
    },
};

const NO_DATA: &str = "names a data object that is missing: restore that object, or write new data";

/// While the write of a small object has no answer, the object is read at this interval.
const WATCH_EVERY: Duration = Duration::from_millis(500);
const WATCHED_BYTES_MAX: usize = 64 << 10;

/// The objects of one bucket.
pub(super) struct Site {
    pub(super) objects: Objects,
    /// The server has shown that it obeys conditions.
    pub(super) is_probed: AtomicBool,
}

/// The object as it was read.
pub(super) struct Current {
    pub(super) head: Head,
    /// The bytes after the head.
    inline: Bytes,
    pub(super) version: Option<Version>,
}

/// The data that a change leaves.
pub(super) enum Contents<F> {
    Fixed(Bytes),
    Computed(F),
    Gone,
}

/// Why one round of an access has no result.
enum Setback {
    /// Another round may follow.
    Request(RequestError),
    Final(ObjectError),
}

impl From<RequestError> for Setback {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<ObjectError> for Setback {
    fn from(error: ObjectError) -> Self {
        Self::Final(error)
    }
}

pub(super) struct Access<'a> {
    pub(super) site: &'a Site,
    pub(super) key: &'a str,
    pub(super) is_behind_head: bool,
    /// The name that comes with the grant.
    pub(super) lock: Option<&'a LockName>,
    pub(super) patience: Patience,
}

/// One change of the data, over all its rounds.
struct Change<F> {
    id: WriteId,
    grant: PresentedGrant,
    contents: Contents<F>,
    /// The head on which a write may have been made, or may still be made.
    unsettled: Option<Head>,
    /// The data objects that it has written.
    uploads: Vec<WriteId>,
}

impl Access<'_> {
    /// Writes the head that `raise` returns, if it differs from the current head, and returns the object. Safe to repeat.
    pub(super) async fn with_head(
        &mut self,
        raise: &(dyn Fn(&Current) -> Result<Head, ObjectError> + Sync),
    ) -> Result<Current, ObjectError> {
        loop {
            match self.raise_once(raise).await {
                Ok(current) => return Ok(current),
                Err(setback) => self.get_over(setback).await?,
            }
        }
    }

    /// The data, once the head is raised.
    pub(super) async fn read(
        &mut self,
        raise: &(dyn Fn(&Current) -> Result<Head, ObjectError> + Sync),
    ) -> Result<Option<Vec<u8>>, ObjectError> {
        loop {
            let current = self.with_head(raise).await?;
            match self.data_of(&current).await {
                Ok(data) => return Ok(data.map(Into::into)),
                Err(setback) => self.get_over(setback).await?,
            }
        }
    }

    /// Changes the data at most once.
    pub(super) async fn change<F: FnMut(Option<&[u8]>) -> Vec<u8>>(
        &mut self,
        grant: PresentedGrant,
        contents: Contents<F>,
    ) -> Result<(), ObjectError> {
        grant.token.for_write()?;
        let mut change =
            Change { id: WriteId::random(), grant, contents, unsettled: None, uploads: Vec::new() };
        loop {
            let error = match self.change_once(&mut change).await {
                Ok(()) => return Ok(()),
                Err(Setback::Request(error)) => match self.patience.after(error).await {
                    Ok(()) => continue,
                    Err(error) if change.unsettled.is_some() => {
                        error.unknown_at(&self.url()).into()
                    }
                    Err(error) => error.at(&self.url()).into(),
                },
                Err(Setback::Final(error @ ObjectError::Damaged { .. }))
                    if change.unsettled.is_some() =>
                {
                    RequestError::invalid(error.to_string()).unknown_at(&self.url()).into()
                }
                Err(Setback::Final(error)) => error,
            };
            if change.unsettled.is_none() {
                self.remove(&change.uploads, None).await;
            }
            return Err(error);
        }
    }

    async fn raise_once(
        &self,
        raise: &(dyn Fn(&Current) -> Result<Head, ObjectError> + Sync),
    ) -> Result<Current, Setback> {
        let current = self.load().await?;
        let head = raise(&current)?;
        if head != current.head {
            self.probe_before_creating(&current).await?;
            self.put(head.join(&current.inline), &current).await?;
        }
        Ok(Current { head, ..current })
    }

    async fn change_once<F: FnMut(Option<&[u8]>) -> Vec<u8>>(
        &self,
        change: &mut Change<F>,
    ) -> Result<(), Setback> {
        let current = self.load().await?;
        if self.is_made(change, &current.head)? {
            self.clean_up(change, &current.head).await;
            return Ok(());
        }
        let mut head = current.head.admitting(change.grant, self.lock, &self.url())?;
        self.probe_before_creating(&current).await?;
        let inline = self.new_contents(change, &current, &mut head).await?;
        head.count_change(&change.id);
        let before = change.unsettled.replace(current.head.clone());
        let written = tokio::select! {
            biased;
            written = self.put(head.join(&inline), &current) => written,
            now = self.next_version(&current) => {
                head = now;
                if !self.is_made(change, &head)? {
                    return Err(RequestError::conflict().into());
                }
                self.clean_up(change, &head).await;
                return Ok(());
            }
        };
        match written {
            Ok(_) => {}
            // No other round follows, and a gateway may refuse what it has passed on.
            Err(error) if error.cause == Cause::Invalid => {
                head = self.load().await?.head;
                if !self.is_made(change, &head)? {
                    change.unsettled = change.unsettled.take().and(before);
                    return Err(error.into());
                }
            }
            Err(error) if error.cause == Cause::Unreachable => {
                change.unsettled = before;
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        }
        self.clean_up(change, &head).await;
        Ok(())
    }

    /// Waits for another version, which shows what has become of a write on this one. SeaweedFS refuses a write only after
    /// seconds, when the head may no longer name the changes of that time.
    async fn next_version(&self, current: &Current) -> Head {
        if current.inline.len() > WATCHED_BYTES_MAX || !self.site.objects.shows_only_durable() {
            return std::future::pending().await;
        }
        loop {
            clock::sleep(WATCH_EVERY).await;
            if let Ok(now) = self.load().await
                && !now.head.is_same_version(&current.head)
            {
                return now.head;
            }
        }
    }

    /// Whether an earlier round has made the change, although its answer did not say so.
    fn is_made<F>(&self, change: &mut Change<F>, now: &Head) -> Result<bool, ObjectError> {
        let Some(before) = &change.unsettled else { return Ok(false) };
        match now.fate_of(&change.id, before.changes) {
            Fate::Made => return Ok(true),
            // While the version is the same, that write may still arrive.
            Fate::NotMade if before.is_same_version(now) => {}
            Fate::NotMade => change.unsettled = None,
            Fate::Unknown => {
                let error = RequestError::invalid("the object has changed too often since");
                return Err(error.unknown_at(&self.url()).into());
            }
        }
        Ok(false)
    }

    /// Puts the new data where it belongs. Returns what follows the head.
    async fn new_contents<F: FnMut(Option<&[u8]>) -> Vec<u8>>(
        &self,
        change: &mut Change<F>,
        current: &Current,
        head: &mut Head,
    ) -> Result<Bytes, Setback> {
        let (data, uploaded) = match &mut change.contents {
            Contents::Fixed(data) => (Some(data.clone()), change.uploads.last().cloned()),
            Contents::Computed(compute) => {
                (Some(compute(self.data_of(current).await?.as_deref()).into()), None)
            }
            Contents::Gone => (None, None),
        };
        (head.gone, head.data) = (data.is_none(), None);
        let is_behind_head = self.is_behind_head || current.head.data.is_some();
        let data = match data {
            Some(data) if is_behind_head => data,
            inline => return Ok(inline.unwrap_or_default()),
        };
        head.data = Some(match uploaded {
            Some(id) => id,
            None => self.upload(data, &mut change.uploads).await?,
        });
        Ok(Bytes::new())
    }

    /// Uploads the data under a new key. This needs no condition: nobody else writes the key, and each try has the same bytes.
    async fn upload(&self, data: Bytes, uploads: &mut Vec<WriteId>) -> Result<WriteId, Setback> {
        let (id, mut patience) = (WriteId::random(), self.patience.clone());
        let key = data_key(self.key, &id);
        let written =
            patience.repeat(|| self.site.objects.put(&key, data.clone(), Condition::Always)).await;
        written.map_err(Setback::Request)?;
        uploads.push(id.clone());
        Ok(id)
    }

    async fn load(&self) -> Result<Current, Setback> {
        let Some(object) = self.patience.bound(self.site.objects.get(self.key)).await? else {
            return Ok(Current { head: Head::missing(), inline: Bytes::new(), version: None });
        };
        let (head, inline) = Head::split(object.bytes).map_err(|why| self.damaged(why))?;
        Ok(Current { head, inline, version: Some(object.version) })
    }

    async fn data_of(&self, current: &Current) -> Result<Option<Bytes>, Setback> {
        let Some(id) = &current.head.data else {
            return Ok((!current.head.gone).then(|| current.inline.clone()));
        };
        match self.patience.bound(self.site.objects.get(&data_key(self.key, id))).await? {
            Some(object) => Ok(Some(object.bytes)),
            None if self.load().await?.head.data == current.head.data => {
                Err(self.damaged(NO_DATA).into())
            }
            // A writer has replaced it just now.
            None => Err(RequestError::conflict().into()),
        }
    }

    async fn put(&self, bytes: Bytes, on: &Current) -> Answer<Version> {
        let condition = Condition::as_read(on.version.as_ref());
        self.patience.bound(self.site.objects.put(self.key, bytes, condition)).await
    }

    /// Tests the server's conditional writes. The lock may be in another store, so `store init` may never have tested them.
    async fn probe_before_creating(&self, current: &Current) -> Answer<()> {
        if current.version.is_none() && !self.site.is_probed.load(Ordering::Relaxed) {
            let prefix = format!("{}.probe-", self.key);
            probe::check_writes(&self.site.objects, &prefix, self.patience.clone()).await?;
            self.site.is_probed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Removes the data that the change has replaced, and what it has uploaded in vain.
    async fn clean_up<F>(&self, change: &mut Change<F>, now: &Head) {
        change.uploads.extend(change.unsettled.take().and_then(|before| before.data));
        self.remove(&change.uploads, now.data.as_ref()).await;
    }

    /// Deletes data objects. A failure is only logged, since a leftover object does no harm.
    async fn remove(&self, all: &[WriteId], except: Option<&WriteId>) {
        for id in all.iter().filter(|id| Some(*id) != except) {
            let key = data_key(self.key, id);
            if let Err(error) = self.site.objects.discard(&key).await {
                tell!(warn, object = self.site.objects.url_of(&key), %error, "unused data was not removed");
            }
        }
    }

    async fn get_over(&mut self, setback: Setback) -> Result<(), ObjectError> {
        match setback {
            Setback::Request(error) => {
                Ok(self.patience.after(error).await.map_err(|error| error.at(&self.url()))?)
            }
            Setback::Final(error) => Err(error),
        }
    }

    fn damaged(&self, why: &'static str) -> ObjectError {
        ObjectError::Damaged { object: self.url(), why }
    }

    fn url(&self) -> String {
        self.site.objects.url_of(self.key)
    }
}
