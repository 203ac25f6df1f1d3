//! The engine's records as the Leases of one namespace.

use std::{sync::Arc, time::Duration};

use super::{
    api::Api,
    object::{Format, Lease},
    restore::Versions,
    sweeper::Sweeper,
    watch::Watches,
};
use crate::{
    LockName,
    cas::{Content, Key, Kind, Look, Page, Place, Records},
    net::request::Answer,
};

pub(super) struct Leases {
    api: Arc<Api>,
    format: Format,
    versions: Versions,
    watches: Watches,
    sweeper: Option<Sweeper>,
}

impl Leases {
    pub(super) fn new(api: Api, format: Format, delete_after: Option<Duration>) -> Self {
        let api = Arc::new(api);
        let delete_after = delete_after.filter(|_| format == Format::Cerrojo);
        Self {
            format,
            versions: Versions::new(Arc::clone(&api)),
            watches: Watches::new(Arc::clone(&api), format.awaited()),
            sweeper: delete_after.map(|after| Sweeper::new(Arc::clone(&api), after)),
            api,
        }
    }

    pub(super) async fn log_in(&self) -> Answer<()> {
        self.api.client.log_in().await
    }
}

impl Records for Leases {
    type Version = Arc<Lease>;

    async fn read(&self, key: Key<'_>) -> Answer<Look<Arc<Lease>>> {
        let name = self.format.lease_name(key)?;
        let least = self.versions.before_read(&name).await?;
        let (lease, now_secs) = self.api.get(&name).await?;
        let Some(lease) = lease.map(Arc::new) else {
            return Ok(Look::new(None).with_times(None, now_secs));
        };
        self.versions.check(&lease, least).await?;
        lease.look((self.format, key), Arc::clone(&lease), now_secs)
    }

    async fn write(
        &self,
        key: Key<'_>,
        new: &Content,
        old: Option<&Arc<Lease>>,
    ) -> Answer<Arc<Lease>> {
        let next = Lease::next((self.format, key), old.map(Arc::as_ref), new)?;
        // A job's record may be written again as it is, and then keeps its version.
        let least = match key {
            Key::Of(Kind::Lock, _) => self.versions.before_write().await?,
            _ => self.versions.before_read(next.name()).await?,
        };
        let written = Arc::new(self.api.write(&next).await?);
        self.versions.check(&written, least).await?;
        // A new Lease is free only until the same call writes its grant.
        if let (Some(sweeper), Key::Of(Kind::Lock, _), Some(_)) = (&self.sweeper, key, old) {
            sweeper.note(&written, new.holders == 0 && !new.has_waiters);
        }
        Ok(written)
    }

    async fn delete(&self, _: Key<'_>, old: &Arc<Lease>) -> Answer<()> {
        self.api.delete(old).await
    }

    /// The server sorts by the names of the Leases, so there is one page with all.
    async fn list(&self, kind: Kind, after: Option<&LockName>) -> Answer<Page> {
        let (selector, mut next, mut all) = (self.format.selector(kind), String::new(), Vec::new());
        loop {
            let page = self.api.list(&selector, &next).await?;
            let listed =
                page.items.iter().flatten().filter_map(|lease| lease.listed(self.format, kind));
            all.extend(listed.filter(|(name, _)| Some(name) > after));
            next = page.metadata.next;
            if next.is_empty() {
                all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
                return Ok(Page {
                    listed: all.into_iter().map(|(_, listed)| listed).collect(),
                    is_last: true,
                });
            }
        }
    }

    async fn changed(
        &self,
        name: &LockName,
        seen: &Arc<Lease>,
        _: Place,
    ) -> Option<Look<Arc<Lease>>> {
        let lease = self.watches.next(seen).await?;
        self.versions.note(&lease).ok()?;
        lease.look((self.format, Key::Of(Kind::Lock, name)), Arc::clone(&lease), None).ok()
    }
}
