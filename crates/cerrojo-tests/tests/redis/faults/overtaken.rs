//! Requests that arrive after they were made again, or after somebody else has acted on the lease: what comes late takes
//! nothing away.

use cerrojo::{
    ErrorKind, LeaseState, OwnerId, clock,
    spi::{Break, Lease, Request},
};
use cerrojo_testbed::Reply;
use cerrojo_tests::{
    LONG, Outcome, eventually,
    faults::{
        FaultSite,
        overtaken::{SLOW_LIMIT, Two, granted},
    },
    goes_on, kind, millis, test, ttl,
};
use libtest_mimic::Trial;

use super::{child, site::Site};

const LOCK: &str = "cerrojo:{a}";
const QUEUE: &str = "cerrojo:{a}:line";

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: unknown-outcome
        test("a_grant_that_is_asked_for_late_shortens_nothing", grant),
        test("a_grant_that_comes_after_its_break_deceives_no_broken_holder", regrant),
        test("who_leaves_the_line_late_takes_nothing_from_the_next_holder", leave),
        // Proves: unknown-outcome
        test("a_keeper_that_was_frozen_past_its_validity_gives_nothing_back", frozen_keeper),
    ]
}

async fn grant() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    let request = Request::new("a".parse()?, ttl(2_000));
    two.is_late(granted(&slow, &request)).await?;
    let direct = two.site.past_proxy().await?;
    granted(&direct, &request).await?;
    two.overtake(request.owner()).await
}

/// Somebody else was at work in between. Without its deadline, the late request would make the lock the same owner's again.
async fn regrant() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let slow = two.site.by_proxy(SLOW_LIMIT).await?;
    let request = Request::new("a".parse()?, ttl(60_000));
    two.is_late(granted(&slow, &request)).await?;
    let direct = two.site.past_proxy().await?;
    let mut broken = granted(&direct, &request).await?;
    broken.renew().await?;
    two.others.break_lock(request.name(), Break::Now).await?.ok_or("nobody held it")?;
    two.others.acquire("a").await?.release().await?;
    two.site.arrive().await?;
    assert!(!two.site.has_key(LOCK)?, "granted late");
    assert_eq!(kind(broken.renew().await), Some(ErrorKind::Lost));
    Ok(())
}

/// A waiter that nobody can reach any more is handed the lock for 2 s; the next one has it when the first one's leave arrives.
async fn leave() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let holder = two.others.acquire("a").await?;
    let slow = two.slow.clone();
    let waiting = tokio::spawn(async move { slow.acquire("a").wait(millis(1_500)).await });
    eventually("a place", || two.site.has_key(QUEUE)).await?;
    two.site.proxy.strand()?;
    let error = waiting.await?.err().ok_or("entered")?;
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    holder.release().await?;
    let next = two.others.acquire("a").ttl(ttl(3_000)).wait(LONG).await?;
    two.site.proxy.heal()?;
    eventually("the end of the line", || two.site.has_key(QUEUE).map(|is_there| !is_there)).await?;
    goes_on(&next).await?;
    Ok(next.release().await?)
}

/// Somebody else has taken the lease up in time, and relies on it.
async fn frozen_keeper() -> Outcome {
    let two = Two::meet(Site::start()?).await?;
    let mut child = child::talker(&two.site.url(""))?;
    assert_eq!(child.ask("acquire a 4000 0", LONG)?, "granted");
    child.freeze()?;
    let owner: OwnerId = match two.site.server.command(&["GET", LOCK])? {
        Reply::Text(value) => value.chars().take(32).collect::<String>().parse()?,
        other => return Err(format!("held by {other}").into()),
    };
    let taken = two.others.resume(&"a".parse()?, owner, ttl(60_000)).await?;
    clock::sleep(millis(4_200)).await;
    child.thaw()?;
    assert_eq!(child.ask("left a", LONG)?, "0");
    clock::sleep(millis(200)).await;
    // On the same connection, and so after whatever it had to say of its loss.
    assert_eq!(child.ask("acquire b 4000 0", LONG)?, "granted");
    assert!(two.site.left().await?[0] > millis(30_000), "given back by who had lost it");
    assert_eq!(taken.state(), LeaseState::Held);
    Ok(taken.release().await?)
}
