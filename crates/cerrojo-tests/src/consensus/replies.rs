//! Replies that are lost at any point, and the connection with them.

use cerrojo::ErrorKind;
use cerrojo_testbed::Direction;

use super::{route::Route, site::Site, store::Store, timing::ENDLESS_MS};
use crate::{
    checks::kind,
    test::Outcome,
    time::{LONG, ttl},
    waiter::NAME,
};

/// After how many bytes connections are cut, one after the other: into the first answer, and beyond the last.
const STEP: u64 = 17;

/// A cut after that many bytes of each way to each server.
pub async fn a_lost_reply_leaves_one_entry_and_later_none<S: Store>(
    site: Site<S>,
    rounds: u64,
) -> Outcome {
    let route = Route::start(&site)?;
    let (locks, others) = (S::open(&route.url(&site)).await?, site.locks().await?);
    for round in 0..rounds {
        for direction in [Direction::ToClient, Direction::ToServer] {
            route.each(|proxy| proxy.cut_after(direction, round * STEP))?;
            let guard = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).wait(LONG).await?;
            route.heal()?;
            assert_eq!(site.queue(NAME)?.len(), 1, "after {round} times {STEP} bytes");
            assert_eq!(kind(others.try_acquire(NAME).await), Some(ErrorKind::Contended));
            route.each(|proxy| proxy.cut_after(direction, round * STEP))?;
            let released = kind(guard.release().await);
            assert!(matches!(released, None | Some(ErrorKind::Indeterminate)), "{released:?}");
            route.heal()?;
            site.until_queued(0).await?;
        }
    }
    Ok(())
}
