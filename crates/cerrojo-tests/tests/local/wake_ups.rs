//! A waiter of the local store gets the lock, whatever becomes of the socket for its wake-ups.

use std::{
    fs::{self, File},
    net::UdpSocket,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
};

use cerrojo::{
    FencedGuard, Instant, Locker, OwnerId, Result,
    backend::local::{Local, TICK},
    clock,
    spi::{Acquired, Backend, PLACE_KEPT, Request},
};
use cerrojo_tests::{LONG, Outcome, millis, test, ttl, until};
use libtest_mimic::Trial;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::child::open_talker;

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_process_whose_socket_was_deleted_while_it_was_idle_is_woken_again", deleted),
        test("a_waiter_whose_wake_ups_are_all_lost_gets_the_lock", all_lost),
        test("a_waiter_stays_in_the_queue_while_its_process_gets_other_messages", never_quiet),
        test("a_stopped_waiter_is_passed_while_the_next_process_gets_other_messages", stopped),
        // Proves: arrival-order
        test("a_place_that_is_kept_again_lasts_from_the_second_time", kept_again),
    ]
}

/// Two open stores in one folder. The first holds the lock for longer than any test waits.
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

    async fn waiting(&self) -> Outcome<usize> {
        Ok(self.holder.waiters("job").await?.len())
    }

    async fn hand_over(self, waiting: JoinHandle<Result<FencedGuard>>) -> Outcome {
        self.guard.release().await?;
        until("the waiter's grant", async || Ok(waiting.is_finished())).await?;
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
        Ok(site.waiting().await? == 1 && site.sockets()?.len() == 1)
    })
    .await?;
    site.hand_over(waiting).await
}

/// Wake-ups are lost when unread messages to stopped processes fill the sender's buffer. Here another socket takes them.
async fn all_lost() -> Outcome {
    let site = Site::start().await?;
    let waiting = site.wait();
    until("a waiter", async || Ok(site.waiting().await? == 1)).await?;
    let other = site.place.path().join("other");
    let _unread = UnixDatagram::bind(&other)?;
    fs::rename(other, site.sockets()?.remove(0))?;
    site.hand_over(waiting).await
}

/// Sends the wake-up of a waiter that has left. With the code of macOS, a file names a UDP port.
fn disturb(socket: &Path) -> std::io::Result<usize> {
    match fs::read_to_string(socket) {
        Ok(port) => UdpSocket::bind("127.0.0.1:0")?.send_to(&[0; 16], format!("127.0.0.1:{port}")),
        Err(_) => UnixDatagram::unbound()?.send_to(&[0; 16], socket),
    }
}

/// The messages go on for longer than a heartbeat is valid.
async fn never_quiet() -> Outcome {
    let site = Site::start().await?;
    let waiting = site.wait();
    until("a waiter", async || Ok(site.waiting().await? == 1)).await?;
    let socket = site.sockets()?.remove(0);
    let late = Instant::now() + TICK * 6;
    until("the waiter, still listed", async || {
        disturb(&socket)?;
        Ok(Instant::now() > late && site.waiting().await? == 1)
    })
    .await?;
    site.hand_over(waiting).await
}

/// A server does this for a client that waits by short requests.
async fn kept_again() -> Outcome {
    let site = Site::start().await?;
    let (store, owner) = (Local::connect(store_in(site.place.path())).await?, OwnerId::random());
    let mut kept = Instant::now();
    for _ in 0..2 {
        let request = Request::new("job".parse()?, ttl(9_000)).with_owner(owner).with_wait(LONG);
        let leave = async {
            clock::sleep(PLACE_KEPT / 4).await;
            kept = Instant::now();
            request.cancel_handle().cancel_keeping_place();
        };
        assert!(matches!(tokio::join!(store.acquire(&request), leave).0?, Acquired::Refused(_)));
    }
    until("the end of the place", async || Ok(site.waiting().await? == 0)).await?;
    assert!(Instant::now().since(kept) >= PLACE_KEPT);
    Ok(())
}

/// The release wakes only the first waiter, so the second has to look for itself.
async fn stopped() -> Outcome {
    let site = Site::start().await?;
    let mut first = open_talker(&store_in(site.place.path()));
    first.say("acquire job 60000 600000")?;
    until("one waiter", async || Ok(site.waiting().await? == 1)).await?;
    let of_first = site.sockets()?;
    let waiting = site.wait();
    until("two waiters", async || Ok(site.waiting().await? == 2)).await?;
    let socket = site.sockets()?.into_iter().find(|socket| !of_first.contains(socket));
    let socket = socket.ok_or("the second waiter has no socket")?;
    // It must not be stopped inside a transaction, where it would block all others.
    let write_lock = File::open(store_in(site.place.path()).join("turn"))?;
    write_lock.lock()?;
    first.freeze()?;
    write_lock.unlock()?;
    site.guard.release().await?;
    until("the second waiter's grant", async || {
        disturb(&socket)?;
        Ok(waiting.is_finished())
    })
    .await?;
    Ok(waiting.await??.release().await?)
}
