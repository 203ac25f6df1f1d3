//! The order in which waiters get the lock.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cerrojo::{ErrorKind, Locker, clock, spi::Backend};
use tokio::task::JoinSet;

use super::site::QueueSite;
use crate::{
    checks::kind_of,
    test::Outcome,
    time::{soon, until},
    waiter::NAME,
};

/// A critical section that records the order of its visitors.
#[derive(Default)]
struct Room {
    inside: AtomicUsize,
    entries: Mutex<Vec<usize>>,
}

impl Room {
    /// Waits for the lock, stays a moment, and goes.
    async fn visit(self: Arc<Self>, locks: Locker<impl Backend>, who: usize) -> Outcome {
        let guard = soon("a grant", locks.acquire(NAME).into_future()).await??;
        assert_eq!(self.inside.fetch_add(1, Ordering::SeqCst), 0, "two at once");
        self.entries.lock().unwrap().push(who);
        clock::sleep(Duration::from_millis(5)).await;
        self.inside.fetch_sub(1, Ordering::SeqCst);
        Ok(guard.release().await?)
    }
}

/// Tries again and again until all ten have entered, and counts its tries.
async fn press(locks: Locker<impl Backend>, room: Arc<Room>, tries: Arc<AtomicUsize>) -> Outcome {
    loop {
        let answer = locks.try_acquire(NAME).await;
        // If this try was granted, no waiter can have entered since.
        if room.entries.lock().unwrap().len() >= 10 {
            return Ok(());
        }
        tries.fetch_add(1, Ordering::Relaxed);
        assert_eq!(kind_of(&answer), Some(ErrorKind::Contended), "{answer:?}");
    }
}

pub async fn ten_enter_in_order_and_no_newcomer_overtakes<S: QueueSite>(site: S) -> Outcome {
    let room = Arc::new(Room::default());
    let guard = site.locks().await?.acquire(NAME).await?;
    let mut visits = JoinSet::new();
    for who in 0..10 {
        visits.spawn(Arc::clone(&room).visit(site.locks().await?, who));
        site.until_waiting(i64::try_from(who)? + 1).await?;
    }
    let mut newcomers = JoinSet::new();
    let tries: [Arc<AtomicUsize>; 2] = Default::default();
    for tries in &tries {
        newcomers.spawn(press(site.locks().await?, Arc::clone(&room), Arc::clone(tries)));
    }
    let late = site.lockers(2).await?;
    let have_tried = || tries.iter().all(|tries| tries.load(Ordering::Relaxed) > 10);
    until("newcomers that try", async || Ok(have_tried())).await?;
    guard.release().await?;
    // These waiters arrive while the queue moves.
    for (who, locks) in (10..).zip(late) {
        visits.spawn(Arc::clone(&room).visit(locks, who));
    }
    while let Some(visit) = soon("a visit", visits.join_next()).await? {
        visit??;
    }
    while let Some(newcomer) = soon("a newcomer", newcomers.join_next()).await? {
        newcomer??;
    }
    let entries = room.entries.lock().unwrap().clone();
    assert_eq!(entries[..10], [0, 1, 2, 3, 4, 5, 6, 7, 8, 9], "{entries:?}");
    assert_eq!(entries.len(), 12, "{entries:?}");
    Ok(())
}
