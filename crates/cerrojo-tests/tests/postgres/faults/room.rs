//! A disk that is full.

use cerrojo::{ErrorKind, LeaseState};
use cerrojo_testbed::{Disk, PostgresServer};
use cerrojo_tests::{LONG, Outcome, check_error, goes_on, kind, test, ttl, works};
use libtest_mimic::Trial;

use super::site::Site;
use crate::server::Locks;

pub(crate) fn tests() -> Vec<Trial> {
    // Proves: safe-setup
    vec![test("a_full_disk_is_told_while_what_is_held_goes_on", full)]
}

/// More than a new cluster takes with its first log.
const DISK_BYTES: u64 = 160 << 20;

async fn full() -> Outcome {
    let disk = Disk::new(DISK_BYTES)?;
    let site = Site::of(&PostgresServer::builder().fast().on_disk(&disk)).await?;
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(9_000)).await?;
    disk.fill()?;
    let refused = until_refused(&locks).await?;
    check_error(&refused, &[ErrorKind::Unavailable], &["53100", "the server's disk is full"])?;
    goes_on(&held).await?;
    assert_eq!(kind(locks.try_acquire("held").await), Some(ErrorKind::Contended));
    disk.free()?;
    works(&locks, "new").await?;
    assert_eq!(held.state(), LeaseState::Held);
    Ok(held.release().await?)
}

/// Each new name takes a row.
async fn until_refused(locks: &Locks) -> Outcome<cerrojo::Error> {
    for number in 0..2_000 {
        if let Err(error) = locks.acquire(format!("n{number}").as_str()).wait(LONG / 30).await {
            return Ok(error);
        }
    }
    Err("never full".into())
}
