//! Readers and writers: their order, and the downgrade of a writer to a reader.

use super::{Clients, Waiting};
use crate::{
    Break, ErrorKind, OwnerId,
    Share::{Exclusive, Shared},
    conformance::{
        checks::{Failure, Verdict, check},
        harness::{Capability, Harness},
        site::{Site, job},
    },
};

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

// Proves: downgrade
pub(crate) async fn shares_after_a_downgrade_admit_readers_and_no_writer<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let before = clients.take(Exclusive).await?;
    let guard = clients.queue(Exclusive, 1).await?;
    // Where waiters are not served in order, that writer could enter first. So it comes later.
    let early = match clients.site.can().has(Capability::Fifo) {
        true => Some(reader_and_writer(&clients, 2).await?),
        false => None,
    };
    before.release().await?;
    // It was handed over just now.
    let mut guard = guard.enters().await?;
    let (reader, writer) = match early {
        Some(waiting) => waiting,
        None => reader_and_writer(&clients, 1).await?,
    };
    guard.downgrade().await?;
    guard.downgrade().await?;
    check!(guard.share() == Shared, "the guard has `{}`", guard.share());
    reader.enters().await?.release().await?;
    writer.still_waits("a writer entered beside the downgraded hold").await?;
    guard.release().await?;
    Ok(writer.enters().await?.release().await?)
}

async fn reader_and_writer<H: Harness>(
    clients: &Clients<H>,
    place: usize,
) -> Result<(Waiting<H>, Waiting<H>), Failure> {
    Ok((clients.queue(Shared, place).await?, clients.queue(Exclusive, place + 1).await?))
}

// Proves: downgrade
pub(crate) async fn shares_from_a_downgrade_keep_their_token_and_stay_shared<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let (name, elsewhere, ttl) = (job()?, clients.site.locker().await?, clients.site.long_ttl());
    let guard = clients.take(Exclusive).await?;
    let token = elsewhere.holder(&name).await?.and_then(|holder| holder.token);
    let owner = guard.owner();
    elsewhere.downgrade(&name, owner).await?;
    guard.detach().await?;
    check!(!clients.is_refused(Shared).await?, "a detach made the hold exclusive again");
    let resumed = elsewhere.resume(&name, owner, ttl).await?;
    check!(resumed.share() == Shared, "resumed as `{}`", resumed.share());
    let holders = elsewhere.holders(&name).await?;
    let own = holders.iter().find(|holder| holder.owner == owner.short());
    check!(own.is_some_and(|own| own.token == token && own.share == Shared), "{holders:?}");
    check!(clients.is_refused(Exclusive).await?, "a writer entered beside the downgraded hold");
    resumed.release().await?;
    Ok(clients.take_soon(Exclusive).await?.release().await?)
}

// Proves: downgrade
pub(crate) async fn a_downgrade_of_a_foreign_or_broken_lease_is_refused<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let is_lost = |answer: crate::Result<()>| answer.is_err_and(|e| e.kind() == ErrorKind::Lost);
    let (name, stranger) = (job()?, OwnerId::random());
    check!(is_lost(clients.locker.downgrade(&name, stranger).await), "downgraded a free lock");
    let mut guard = clients.take(Exclusive).await?;
    check!(is_lost(clients.locker.downgrade(&name, stranger).await), "downgraded another's");
    clients.locker.break_lock(&name, Break::AtExpiry).await?;
    check!(is_lost(guard.downgrade().await), "downgraded a broken lock");
    check!(guard.valid_until().is_none(), "the refused downgrade was not taken for a loss");
    check!(clients.is_refused(Shared).await?, "a reader entered beside the broken writer");
    Ok(())
}
