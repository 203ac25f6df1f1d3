//! The holders, waiters and jobs of the memory store. Each method is one atomic step.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroU64,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    Activity, FencedGrant, HolderInfo, Identity, LockName, OwnerId, Result, Share, StoreId, Ttl,
    WaiterInfo,
    clock::Instant,
    runtime::scheduling::evict_lifo_slot,
    spi::{
        Admission, Break, JobChange, JobChanged, JobRecord, Load, Request, no_downgrade, not_held,
        other_total,
    },
};

#[derive(Debug, Default)]
pub(super) struct Tables {
    last_token: u64,
    /// The leases of each name, the earliest first.
    held: BTreeMap<LockName, Vec<LeaseRow>>,
    waiting: BTreeMap<LockName, VecDeque<Waiter>>,
    jobs: BTreeMap<LockName, JobRecord>,
}

#[derive(Clone, Debug)]
struct LeaseRow {
    owner: OwnerId,
    grant: FencedGrant,
    share: Share,
    granted_at: Instant,
    expires_at: Instant,
    broken: bool,
    identity: Arc<Identity>,
    activity: Option<Box<Activity>>,
}

#[derive(Clone, Debug)]
struct Waiter {
    owner: OwnerId,
    share: Share,
    identity: Arc<Identity>,
    since: Instant,
    news: Arc<News>,
}

/// What a waiter is told.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) woken: Notify,
    pub(super) is_removed: AtomicBool,
}

/// A lease as it is after a step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Granted {
    pub(super) grant: FencedGrant,
    /// How many tokens after the grant's are reserved for this lease.
    pub(super) reserved: u8,
    pub(super) share: Share,
    pub(super) ends_at: Instant,
}

/// Why a request has to wait.
#[derive(Debug)]
pub(super) struct Blocked {
    /// `None`: the name is free, and an earlier waiter is about to enter.
    pub(super) holder: Option<HolderInfo>,
    /// The earliest end of a lease of the name.
    pub(super) ends_at: Option<Instant>,
}

impl Tables {
    /// The leases that have not ended.
    fn live(&self, name: &LockName, now: Instant) -> impl Iterator<Item = &LeaseRow> {
        self.held.get(name).into_iter().flatten().filter(move |row| now < row.expires_at)
    }

    fn own(&mut self, name: &LockName, owner: OwnerId, now: Instant) -> Option<&mut LeaseRow> {
        let mut rows = self.held.get_mut(name)?.iter_mut();
        rows.find(|row| row.owner == owner && now < row.expires_at)
    }

    fn queue(&self, name: &LockName) -> impl Iterator<Item = &Waiter> {
        self.waiting.get(name).into_iter().flatten()
    }

    /// Grants to a holder again, or to a request for which the holders and the waiters before it leave enough.
    pub(super) fn acquire(
        &mut self,
        store: StoreId,
        request: &Request,
        now: Instant,
    ) -> Result<Result<Granted, Box<Blocked>>> {
        let (name, owner, share) = (request.name(), request.owner(), request.share());
        if !self.held.contains_key(name) && !self.waiting.contains_key(name) {
            return Ok(Ok(self.grant(store, request, now)));
        }
        if let Some(again) = self.prolong(name, owner, request.ttl(), now) {
            return Ok(Ok(again));
        }
        // A broken lease of the same owner must end first.
        let held = |row: &LeaseRow| if row.owner == owner { Share::Exclusive } else { row.share };
        let before = self.queue(name).take_while(|waiter| waiter.owner != owner);
        let load: Load = self.live(name, now).map(held).chain(before.map(|w| w.share)).collect();
        match load.admits(share) {
            Admission::Enter => Ok(Ok(self.grant(store, request, now))),
            Admission::Wait => Ok(Err(Box::new(self.blocked(request, now)))),
            Admission::OtherTotal(total) => Err(other_total(name, share, total)),
        }
    }

    fn grant(&mut self, store: StoreId, request: &Request, now: Instant) -> Granted {
        let grant = FencedGrant { number: NonZeroU64::MIN.saturating_add(self.last_token), store };
        self.last_token += 1 + u64::from(request.successors());
        let row = LeaseRow {
            owner: request.owner(),
            grant,
            share: request.share(),
            granted_at: now,
            expires_at: now + request.ttl().get(),
            broken: false,
            identity: Arc::clone(request.identity()),
            activity: None,
        };
        let granted = Granted { reserved: request.successors(), ..row.granted() };
        let rows = self.held.entry(request.name().clone()).or_insert_with(|| Vec::with_capacity(1));
        rows.retain(|row| now < row.expires_at);
        rows.push(row);
        self.remove_waiter(request.name(), request.owner(), now);
        granted
    }

    fn blocked(&self, request: &Request, now: Instant) -> Blocked {
        let name = request.name();
        let holder = self.holders(name, now).next();
        if holder.is_none() {
            self.wake(name, now);
        }
        Blocked { holder, ends_at: self.live(name, now).map(|row| row.expires_at).min() }
    }

    /// Extends the owner's lease to at least a TTL from now. `None`: it is not held, or broken. Each renewal raises the
    /// end, so the end identifies the renewal.
    pub(super) fn prolong(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        now: Instant,
    ) -> Option<Granted> {
        let own = self.own(name, owner, now).filter(|own| !own.broken)?;
        own.expires_at = (now + ttl.get()).max(own.expires_at + Duration::from_nanos(1));
        Some(own.granted())
    }

    pub(super) fn downgrade(&mut self, name: &LockName, owner: OwnerId) -> Result<()> {
        let now = Instant::now();
        let own = self.own(name, owner, now).filter(|own| !own.broken);
        let own = own.ok_or_else(|| not_held(name))?;
        if matches!(own.share, Share::Permits(_)) {
            return Err(no_downgrade(name));
        }
        own.share = Share::Shared;
        self.wake(name, now);
        Ok(())
    }

    pub(super) fn end_of(&mut self, name: &LockName, owner: OwnerId) -> Option<Instant> {
        self.own(name, owner, Instant::now()).map(|row| row.expires_at)
    }

    /// Releases the lease unless it has been renewed since.
    pub(super) fn abandon(&mut self, name: &LockName, owner: OwnerId, ends_at: Instant) -> bool {
        self.free(name, Instant::now(), |row| row.owner == owner && row.expires_at == ends_at)
    }

    pub(super) fn release(&mut self, name: &LockName, owner: OwnerId) -> bool {
        self.free(name, Instant::now(), |row| row.owner == owner)
    }

    /// Ends the chosen leases, and wakes those who may enter then. False: none was live.
    fn free(
        &mut self,
        name: &LockName,
        now: Instant,
        is_chosen: impl Fn(&LeaseRow) -> bool,
    ) -> bool {
        let Some((key, mut rows)) = self.held.remove_entry(name) else { return false };
        let before = rows.len();
        rows.retain(|row| now >= row.expires_at || !is_chosen(row));
        let is_freed = rows.len() < before;
        if !rows.is_empty() {
            self.held.insert(key, rows);
        }
        self.wake(name, now);
        is_freed
    }

    /// Wakes the waiters that may enter.
    fn wake(&self, name: &LockName, now: Instant) {
        let Some(queue) = self.waiting.get(name) else { return };
        let mut load: Load = self.live(name, now).map(|row| row.share).collect();
        for waiter in queue {
            if load.admits(waiter.share) == Admission::Wait {
                break;
            }
            load = load.with(waiter.share);
            waiter.news.woken.notify_one();
            evict_lifo_slot();
        }
    }

    pub(super) fn join(&mut self, request: &Request, news: Arc<News>) {
        let (owner, share) = (request.owner(), request.share());
        let queue = self.waiting.entry(request.name().clone()).or_default();
        // Only such an owner asks twice, and the queue may be long.
        if request.is_owner_shared()
            && let Some(earlier) = queue.iter_mut().find(|waiter| waiter.owner == owner)
        {
            (earlier.share, earlier.news) = (share, news);
            return;
        }
        let waiter = Waiter {
            owner,
            share,
            identity: Arc::clone(request.identity()),
            since: Instant::now(),
            news,
        };
        queue.push_back(waiter);
    }

    pub(super) fn leave(&mut self, name: &LockName, news: &Arc<News>, now: Instant) {
        let own = self.queue(name).find(|waiter| Arc::ptr_eq(&waiter.news, news));
        if let Some(owner) = own.map(|waiter| waiter.owner) {
            self.remove_waiter(name, owner, now);
        }
    }

    fn remove_waiter(&mut self, name: &LockName, owner: OwnerId, now: Instant) {
        let Some(queue) = self.waiting.get_mut(name) else { return };
        queue.retain(|waiter| waiter.owner != owner);
        if queue.is_empty() {
            self.waiting.remove(name);
        }
        self.wake(name, now);
    }

    pub(super) fn holders(
        &self,
        name: &LockName,
        now: Instant,
    ) -> impl Iterator<Item = HolderInfo> {
        self.live(name, now).map(move |row| row.info(name, now))
    }

    /// The first holder of each name.
    pub(super) fn list(&self, after: Option<&LockName>, limit: usize) -> Vec<HolderInfo> {
        let now = Instant::now();
        let names = self.held.keys().filter(|name| after.is_none_or(|after| *name > after));
        names.filter_map(|name| self.holders(name, now).next()).take(limit).collect()
    }

    pub(super) fn waiters(&self, name: &LockName) -> Vec<WaiterInfo> {
        self.queue(name).map(Waiter::info).collect()
    }

    pub(super) fn break_waiter(&mut self, name: &LockName, id: &str) -> Option<WaiterInfo> {
        let waiter = self.queue(name).find(|waiter| waiter.owner.short() == id)?.clone();
        waiter.news.is_removed.store(true, Ordering::Release);
        waiter.news.woken.notify_one();
        self.remove_waiter(name, waiter.owner, Instant::now());
        Some(waiter.info())
    }

    /// False: the owner does not hold the lock.
    pub(super) fn set_activity(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> bool {
        let own = self.own(name, owner, Instant::now());
        own.map(|own| own.activity = activity.cloned().map(Box::new)).is_some()
    }

    /// Breaks the lease of `holder`, or all leases. Returns the earliest of them.
    pub(super) fn break_leases(
        &mut self,
        name: &LockName,
        holder: Option<&str>,
        when: Break,
    ) -> Option<HolderInfo> {
        let now = Instant::now();
        let is_chosen = |row: &LeaseRow| {
            now < row.expires_at && holder.is_none_or(|holder| row.owner.short() == holder)
        };
        let mut first = None;
        for row in self.held.get_mut(name)?.iter_mut().filter(|row| is_chosen(row)) {
            row.broken = true;
            first.get_or_insert_with(|| row.info(name, now));
        }
        if when == Break::Now {
            self.free(name, now, is_chosen);
        }
        first
    }

    pub(super) fn prune(&mut self) -> u64 {
        let (now, mut removed) = (Instant::now(), 0);
        self.held.retain(|_, rows| {
            removed += rows.extract_if(.., |row| now >= row.expires_at).count();
            !rows.is_empty()
        });
        u64::try_from(removed).unwrap_or(u64::MAX)
    }

    pub(super) fn job(&self, name: &LockName) -> JobRecord {
        self.jobs.get(name).cloned().unwrap_or_default()
    }

    pub(super) fn job_names(&self, after: Option<&LockName>, limit: usize) -> Vec<LockName> {
        self.jobs.keys().filter(|name| Some(*name) > after).take(limit).cloned().collect()
    }

    pub(super) fn change_job(&mut self, name: &LockName, change: &JobChange) -> Result<JobChanged> {
        let (write, changed) = change.apply(name, &self.job(name))?;
        match write {
            Some(write) if write.text.is_empty() => drop(self.jobs.remove(name)),
            Some(write) => self.jobs.entry(name.clone()).or_default().text = write.text,
            None => {}
        }
        Ok(changed)
    }
}

impl Waiter {
    fn info(&self) -> WaiterInfo {
        WaiterInfo {
            share: self.share,
            waited_for: Some(Instant::now().since(self.since)),
            ..WaiterInfo::new(&self.owner, Identity::clone(&self.identity))
        }
    }
}

impl LeaseRow {
    fn granted(&self) -> Granted {
        Granted { grant: self.grant, reserved: 0, share: self.share, ends_at: self.expires_at }
    }

    fn info(&self, name: &LockName, now: Instant) -> HolderInfo {
        HolderInfo {
            token: Some(self.grant.number.get()),
            identity: Identity::clone(&self.identity),
            held_for: Some(now.since(self.granted_at)),
            ends_in: Some(self.expires_at.since(now)),
            broken: self.broken,
            activity: self.activity.as_deref().cloned(),
            share: self.share,
            ..HolderInfo::new(name.clone(), &self.owner)
        }
    }
}
