//! N permits.

use super::Clients;
use crate::{
    ErrorKind, Share, Wait,
    conformance::{
        checks::{PATIENCE, Verdict, check},
        harness::{Capability, Harness},
        site::{Site, job},
    },
};

// Proves: shares
pub(crate) async fn shares_of_permits_reach_the_total_and_no_more<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let (one, two) = (Share::permits(1, 4)?, Share::permits(2, 4)?);
    let (first, mut second) = (clients.take(one).await?, clients.take(two).await?);
    check!(clients.is_refused(two).await?, "five of four permits");
    check!(clients.is_refused(Share::Exclusive).await?, "a writer entered beside permits");
    check!(clients.is_refused(Share::Shared).await?, "a reader entered beside permits");
    let third = clients.take(one).await?;
    check!(clients.is_refused(one).await?, "five of four permits");
    check!(clients.held().await? == [one, two, one], "the holders are {:?}", clients.held().await);
    let by_owner = clients.locker.downgrade(&job()?, second.owner()).await;
    for answer in [by_owner, second.downgrade().await] {
        check!(answer.is_err_and(|e| e.kind() == ErrorKind::Invalid), "permits were downgraded");
    }
    // A second release frees nothing more.
    let owner = first.owner();
    first.release().await?;
    check!(clients.locker.release(&job()?, owner).await.is_err(), "released twice");
    check!(clients.is_refused(two).await?, "five of four permits");
    second.release().await?;
    clients.take(Share::permits(3, 4)?).await?.release().await?;
    Ok(third.release().await?)
}

// Proves: share-order
pub(crate) async fn shares_of_several_permits_are_granted_whole_and_in_order<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let one = Share::permits(1, 4)?;
    let [first, second] = [clients.take(one).await?, clients.take(one).await?];
    let third = clients.take(one).await?;
    let large = clients.queue(Share::permits(3, 4)?, 1).await?;
    check!(clients.is_refused(one).await?, "a try took the permit that an earlier waiter needs");
    let (small, last) = (clients.queue(one, 2).await?, clients.queue(one, 3).await?);
    // Not the holder just before the waiters: any holder makes room.
    first.release().await?;
    small.still_waits("one permit overtook three").await?;
    check!(!large.has_ended(), "got three permits of two");
    second.release().await?;
    let large = large.enters().await?;
    small.still_waits("five of four permits").await?;
    large.release().await?;
    for guard in [small.enters().await?, last.enters().await?, third] {
        guard.release().await?;
    }
    Ok(())
}

// Proves: shares
pub(crate) async fn shares_with_another_total_are_refused_until_the_name_is_free<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let other = clients.site.locker().await?;
    let guard = clients.take(Share::permits(1, 47)?).await?;
    for (wait, total) in [(Wait::No, 53), (PATIENCE.into(), 53), (PATIENCE.into(), 19)] {
        let answer = other.acquire(job()?).permits(1, total).wait(wait).await;
        let says_both = |said: String| said.contains("47") && said.contains(&total.to_string());
        let is_told = |e: &crate::Error| e.kind() == ErrorKind::Invalid && says_both(e.to_string());
        check!(answer.as_ref().is_err_and(is_told), "{answer:?}");
    }
    clients.take_soon(Share::permits(46, 47)?).await?.release().await?;
    guard.release().await?;
    Ok(clients.take_soon(Share::permits(53, 53)?).await?.release().await?)
}

// Proves: shares
pub(crate) async fn shares_that_a_store_lacks_are_refused<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    for (share, needs) in
        [(Share::Shared, Capability::Readers), (Share::permits(1, 2)?, Capability::Permits)]
    {
        match clients.take_soon(share).await {
            // A store may have more than its harness declares, but never another share than was asked for.
            Ok(guard) => {
                check!(clients.held().await? == [share], "`{share}` became another share");
                guard.release().await?;
            }
            Err(error) => {
                let is_lacking = error.kind() == ErrorKind::Invalid;
                check!(is_lacking && !clients.site.can().has(needs), "`{share}`: {error}");
            }
        }
    }
    Ok(clients.take_soon(Share::Exclusive).await?.release().await?)
}
