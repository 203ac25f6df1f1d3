//! A process that lists the store again and again, and writes each lease's end into the history.
//!
//! Without the auditor, a lease that is shortened, or that nobody holds, would show only if a user happened to ask at that
//! moment. A lease of hours cannot be awaited, so the judge compares the listed ends with the promised ones.

use std::{collections::HashMap, io, process, thread, time::Duration};

use cerrojo::{AnyLocker, HolderInfo, Instant, LockName, Share, Ttl, clock};
use serde::{Deserialize, Serialize};

use super::{acts::Setup, world::World};
use crate::{
    history::HistoryFile,
    stage::{self, Child, Stage},
    torture::notes::{Notes, ROUNDED_BY, Wish},
};

const CLIENT: &str = "auditor";

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// After a slow listing, the auditor pauses for this many times its duration.
const REST_FACTOR: u32 = 5;

/// etcd's list does not say when leases end. So for this long, the auditor asks for each new lease with a call of its own.
const FOLLOWED_FOR: Duration = Duration::from_secs(30);

const PAGE: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
struct Audit {
    setup: Setup,
    /// The start of the run's lock names.
    prefix: String,
}

/// What the history has of a lease.
#[derive(Clone, Copy)]
struct Known {
    first_seen: Instant,
    end: Option<Instant>,
}

struct Auditor {
    notes: Notes,
    prefix: LockName,
    /// By lock and owner.
    leases: HashMap<(LockName, String), Known>,
}

/// Starts the auditor, which works until it is dropped. No fault is aimed at it.
pub(super) fn start(world: &World<'_>) -> io::Result<Child> {
    let World { stage, site, .. } = world;
    let mut auditor = stage.spawn(CLIENT, Stage::this_program("auditor").envs(site.variables()))?;
    let setup = Setup {
        client: CLIENT.to_owned(),
        url: site.url(&site.ports(), false),
        history: stage.history().path().to_owned(),
        is_multi_thread: false,
    };
    auditor.tell(&Audit { setup, prefix: site.lock_name("") }).map(|()| auditor)
}

/// The auditor's process.
pub(crate) fn audit() -> io::Result<()> {
    let Some(Audit { setup, prefix }) = stage::hear()? else { return Ok(()) };
    stage::abort_at_panic();
    thread::Builder::new().spawn(|| {
        drop(stage::hear::<()>());
        process::exit(0);
    })?;
    let notes = Notes { history: HistoryFile::append_to(&setup.history)?, client: setup.client };
    let prefix = prefix.parse().map_err(io::Error::other)?;
    let mut auditor = Auditor { notes, prefix, leases: HashMap::new() };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut locks = None;
        loop {
            let since = Instant::now();
            match &locks {
                Some(locks) => auditor.look(locks).await?,
                None => locks = AnyLocker::connect(&setup.url).await.ok(),
            }
            let rest = (Instant::now().since(since) * REST_FACTOR).min(LOOK_EVERY * REST_FACTOR);
            clock::sleep(rest.max(LOOK_EVERY)).await;
        }
    })
}

impl Auditor {
    /// Notes the leases that are new, or whose end has moved. Under a fault of a server it sees nothing.
    async fn look(&mut self, locks: &AnyLocker) -> io::Result<()> {
        let since = Instant::now();
        let Ok(mut listed) = locks.list(Some(&self.prefix), PAGE).await else { return Ok(()) };
        listed.retain(|holder| holder.name.as_str().starts_with(self.prefix.as_str()));
        let before = std::mem::take(&mut self.leases);
        for mut holder in listed {
            let key = (holder.name.clone(), holder.owner.clone());
            let known = before.get(&key).copied();
            let first_seen = known.map_or(since, |known| known.first_seen);
            if holder.ends_in.is_none() && since < first_seen + FOLLOWED_FOR {
                holder.ends_in = ends_in(locks, &holder).await;
            }
            let mut end = holder.ends_in.map(|left| Instant::now() + left);
            match known {
                Some(known) if !has_moved(known.end, end) => end = known.end,
                _ => {
                    let wish = Wish { since, ..Wish::new(&[&key.0], Share::Exclusive) };
                    self.notes.seen(&wish, &key.1, holder.ends_in.unwrap_or(Ttl::MAX.get()))?;
                }
            }
            self.leases.insert(key, Known { first_seen, end });
        }
        Ok(())
    }
}

async fn ends_in(locks: &AnyLocker, holder: &HolderInfo) -> Option<Duration> {
    let holders = locks.holders(&holder.name).await.ok()?;
    holders.into_iter().find(|it| it.owner == holder.owner)?.ends_in
}

fn has_moved(known: Option<Instant>, now: Option<Instant>) -> bool {
    let is_same = |known, now| now < known + ROUNDED_BY && known < now + ROUNDED_BY;
    now.is_some_and(|now| !known.is_some_and(|known| is_same(known, now)))
}
