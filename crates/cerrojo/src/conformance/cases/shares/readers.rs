//! Readers and writers, and their order.

use super::{
    super::super::{
        harness::Harness,
        site::{Site, job},
        verdict::{Verdict, check},
    },
    Clients,
};
use crate::Share::{Exclusive, Shared};

// Proves: shares
pub(crate) async fn shares_of_readers_overlap_and_exclude_a_writer<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let elsewhere = clients.site.locker().await?;
    let first = clients.take(Shared).await?;
    let second = elsewhere.acquire(job()?).shared().await?;
    let third = clients.take(Shared).await?;
    check!(first.share() == Shared && first.owner() != third.owner(), "{first:?}, {third:?}");
    for reader in [second, first, third] {
        check!(clients.is_refused(Exclusive).await?, "a writer entered beside a reader");
        reader.release().await?;
    }
    let writer = clients.take_soon(Exclusive).await?;
    check!(clients.is_refused(Shared).await?, "a reader entered beside a writer");
    writer.release().await?;
    Ok(clients.take_soon(Shared).await?.release().await?)
}

// Proves: share-order
pub(crate) async fn shares_of_new_readers_wait_behind_a_waiting_writer<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let (first, second) = (clients.take(Shared).await?, clients.take(Shared).await?);
    // A writer of the readers' own process stops the readers of all others.
    let writer = clients.queue_on(clients.locker.clone(), Exclusive, 1).await?;
    check!(clients.is_refused(Shared).await?, "a reader who only tries overtook the writer");
    let late = clients.queue(Shared, 2).await?;
    second.release().await?;
    writer.still_waits("the writer entered beside the first reader").await?;
    first.release().await?;
    let writer = writer.enters().await?;
    late.still_waits("the late reader entered beside the writer").await?;
    writer.release().await?;
    Ok(late.enters().await?.release().await?)
}

// Proves: share-order
pub(crate) async fn shares_are_granted_in_the_order_of_arrival<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let holder = clients.take(Exclusive).await?;
    let (one, two) = (clients.queue(Shared, 1).await?, clients.queue(Shared, 2).await?);
    let (writer, last) = (clients.queue(Exclusive, 3).await?, clients.queue(Shared, 4).await?);
    let asked = clients.locker.waiters(job()?).await?;
    let shares: Vec<_> = asked.iter().map(|waiter| waiter.share).collect();
    check!(shares == [Shared, Shared, Exclusive, Shared], "the waiters are {asked:?}");
    holder.release().await?;
    let (one, two) = (one.enters().await?, two.enters().await?);
    two.release().await?;
    last.still_waits("the last reader overtook the writer").await?;
    check!(!writer.has_ended(), "the writer entered beside a reader");
    one.release().await?;
    let writer = writer.enters().await?;
    check!(!last.has_ended(), "the last reader entered beside the writer");
    writer.release().await?;
    Ok(last.enters().await?.release().await?)
}

// Proves: share-order
pub(crate) async fn shares_are_granted_when_the_writer_before_them_gives_up<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let reader = clients.take(Shared).await?;
    let writer = clients.queue(Exclusive, 1).await?;
    let (one, two) = (clients.queue(Shared, 2).await?, clients.queue(Shared, 3).await?);
    drop(writer);
    let readers = [reader, one.enters().await?, two.enters().await?];
    for reader in readers {
        reader.release().await?;
    }
    Ok(())
}
