//! A waiter of the local store gets its turn, whatever becomes of the socket for its wake-ups.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
};

use cerrojo::{
    FencedGuard, Instant, Locker, Result,
    backend::local::{Local, TICK},
    clock,
};
use cerrojo_trials::{LONG, Outcome, millis, trial, ttl, until};
use libtest_mimic::Trial;
use tempfile::TempDir;
use tokio::task::JoinHandle;

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("a_process_whose_socket_was_deleted_while_it_was_idle_is_woken_again", deleted),
        trial("a_waiter_stays_in_the_queue_while_its_process_gets_other_messages", never_quiet),
    ]
}

/// Two open stores in one folder. The first holds the lock for longer than any trial waits.
struct Site {
    place: TempDir,
    holder: Locker<Local>,
    waiter: Locker<Local>,
    guard: FencedGuard,
}

impl Site {
    async fn start() -> Outcome<Self> {
        let place = tempfile::tempdir()?;
        let holder = Locker::new(Local::connect(store_in(place.path())).await?);
        let waiter = Locker::new(Local::connect(store_in(place.path())).await?);
        let guard = holder.acquire("job").ttl(ttl(600_000)).await?;
        Ok(Self { place, holder, waiter, guard })
    }

    fn sockets(&self) -> Outcome<Vec<PathBuf>> {
        let entries = fs::read_dir(store_in(self.place.path()).join("wake"))?;
        entries.map(|entry| Ok(entry?.path())).collect()
    }

    fn wait(&self) -> JoinHandle<Result<FencedGuard>> {
        let waiter = self.waiter.clone();
        tokio::spawn(async move { waiter.acquire("job").wait(LONG * 2).await })
    }

    async fn has_waiter(&self) -> Outcome<bool> {
        Ok(self.holder.waiters(self.guard.name()).await?.len() == 1)
    }

    async fn hand_over(self, waiting: JoinHandle<Result<FencedGuard>>) -> Outcome {
        self.guard.release().await?;
        Ok(waiting.await??.release().await?)
    }
}

fn store_in(place: &Path) -> PathBuf {
    place.join("store")
}

/// A process without waiters records no heartbeat. So one that opens the store with another boot id deletes its socket.
async fn deleted() -> Outcome {
    let site = Site::start().await?;
    until("a socket", async || {
        site.waiter.acquire("job").wait(millis(20)).await.unwrap_err();
        Ok(site.sockets()?.len() == 1)
    })
    .await?;
    // Nothing shows when the ticks have stopped.
    clock::sleep(2 * TICK).await;
    fs::remove_file(site.sockets()?.remove(0))?;
    let waiting = site.wait();
    until("a waiter with a socket", async || {
        Ok(site.has_waiter().await? && site.sockets()?.len() == 1)
    })
    .await?;
    site.hand_over(waiting).await
}

/// The messages stand for wake-ups of waiters that have left. They go on for longer than a heartbeat is valid.
async fn never_quiet() -> Outcome {
    let site = Site::start().await?;
    let waiting = site.wait();
    until("a waiter", async || site.has_waiter().await).await?;
    let (sender, socket) = (UnixDatagram::unbound()?, site.sockets()?.remove(0));
    let late = Instant::now() + TICK * 6;
    until("the waiter, still listed", async || {
        sender.send_to(&[0; 16], &socket)?;
        Ok(Instant::now() > late && site.has_waiter().await?)
    })
    .await?;
    site.hand_over(waiting).await
}
