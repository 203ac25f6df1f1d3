//! Each holder of a shared name has its own lease.

use std::{collections::BTreeSet, time::Duration};

use super::Clients;
use crate::{
    Break, ErrorKind, Instant, LeaseState, LockName, OwnerId, OwnerOrigin, Result,
    Share::{Exclusive, Shared},
    Token, clock,
    conformance::{
        checks::{PATIENCE, Verdict, check, eventually, soon},
        faulty::{Call, Fault},
        harness::Harness,
        site::{LeaseOf, Site, granted, job},
    },
    spi::{Lease, Request},
};

// Proves: own-leases
pub(crate) async fn shares_are_listed_with_their_holders<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    let (locker, name) = (&clients.locker, job()?);
    let next = locker.acquire("later").await?;
    let readers = [clients.take(Shared).await?, clients.take(Shared).await?];
    let holders = locker.holders(&name).await?;
    let mut listed: Vec<_> =
        holders.iter().map(|holder| (holder.owner.clone(), holder.share)).collect();
    let mut expected = readers.each_ref().map(|reader| (reader.owner().short(), Shared));
    let first = listed.first().cloned();
    listed.sort_by(|one, other| one.0.cmp(&other.0));
    expected.sort_by(|one, other| one.0.cmp(&other.0));
    check!(listed == expected, "the holders are {holders:?}");
    let shown = locker.holder(&name).await?.map(|holder| (holder.owner, holder.share));
    check!(shown == first, "the holder is {shown:?}, the holders are {holders:?}");
    let list = locker.list(None, 2).await?;
    let names: Vec<_> = list.iter().map(|holder| (holder.name.as_str(), holder.share)).collect();
    check!(names == [("job", Shared), ("later", Exclusive)], "the list is {list:?}");
    locker.prune().await?;
    for guard in readers.into_iter().chain([next]) {
        guard.release().await?;
    }
    locker.prune().await?;
    check!(locker.list(None, 9).await?.is_empty(), "a name without holders is listed");
    Ok(())
}

// Proves: own-leases, rising-tokens
pub(crate) async fn shares_have_tokens_between_those_of_the_writers<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, mut last_excluding) = (site.backend().await?, 0);
    let number =
        |lease: &LeaseOf<H>| <LeaseOf<H> as Lease>::Token::number(&lease.grant()).unwrap_or(0);
    for (share, count) in [(Exclusive, 1), (Shared, 3), (Exclusive, 1), (Shared, 2), (Exclusive, 1)]
    {
        let mut leases = Vec::new();
        for _ in 0..count {
            let request = Request::new(job()?, site.long_ttl()).with_share(share);
            leases.push(granted(&backend, &request).await?);
        }
        let tokens: BTreeSet<_> = leases.iter().map(number).collect();
        check!(tokens.len() == count, "two holders have one token: {tokens:?}");
        check!(tokens.first() > Some(&last_excluding), "{tokens:?} after {last_excluding}");
        last_excluding = tokens.last().copied().unwrap_or(0);
        for mut lease in leases {
            lease.release().await?;
        }
    }
    Ok(())
}

// Proves: own-leases
pub(crate) async fn shares_end_each_by_its_own_ttl<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    let (backend, short) = (clients.site.backend().await?, clients.site.short_ttl());
    let silent = || job().map(|name| Request::new(name, short).with_share(Shared));
    // A short lease neither shortens a longer one, nor lives on with it.
    let alive = clients.take(Shared).await?;
    let mut dead = granted(&backend, &silent()?).await?;
    let renewed = clients.locker.acquire(job()?).shared().ttl(short).await?;
    let ended = async {
        while clients.held().await?.len() > 2 {
            clock::sleep(Duration::from_millis(50)).await;
        }
        Result::<()>::Ok(())
    };
    soon("the dead reader's lease ends", ended).await??;
    check!(dead.renew().await.is_err_and(|e| e.kind() == ErrorKind::Lost), "an ended lease lives");
    eventually("a reader renews", || renewed.renewals() >= 2).await?;
    check!(clients.is_refused(Exclusive).await?, "a writer entered beside living readers");
    // A longer lease that has left prolongs nothing.
    let dead = granted(&backend, &silent()?).await?;
    alive.release().await?;
    renewed.release().await?;
    let writer = clients.take_soon(Exclusive).await?;
    let end = dead.counted_from() + dead.certain_for();
    check!(Instant::now() >= end, "a writer entered before the dead reader's TTL ended");
    Ok(writer.release().await?)
}

// Proves: own-leases
pub(crate) async fn shares_of_a_killed_reader_end_alone<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    let mut child = clients.site.child().await?;
    child.acquire_share(clients.site.short_ttl(), Shared).await?;
    let alive = clients.take(Shared).await?;
    let writer = clients.queue(Exclusive, 1).await?;
    child.kill()?;
    writer.still_waits("the dead reader freed the living one's share").await?;
    alive.release().await?;
    Ok(writer.enters().await?.release().await?)
}

// Proves: own-leases, breaking
pub(crate) async fn shares_are_broken_one_by_one_or_all<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    let (locker, name, ttl) = (&clients.locker, job()?, clients.site.long_ttl());
    let mut readers = Vec::new();
    for _ in 0..4 {
        readers.push(clients.take(Shared).await?);
    }
    let owners: Vec<_> = readers.iter().map(crate::Guard::owner).collect();
    let stranger = OwnerId::random().short();
    check!(locker.break_holder(&name, &stranger, Break::Now).await?.is_none(), "broke a stranger");
    for (owner, when) in owners.iter().skip(1).zip([Break::Now, Break::AtExpiry]) {
        let broken = locker.break_holder(&name, &owner.short(), when).await?;
        check!(broken.as_ref().is_some_and(|holder| holder.owner == owner.short()), "{broken:?}");
    }
    let holders = locker.holders(&name).await?;
    let broken = holders.iter().filter(|holder| holder.broken).count();
    check!((holders.len(), broken) == (3, 1), "the holders are {holders:?}");
    for (owner, is_held) in owners.iter().zip([true, false, false, true]) {
        let renewed = locker.renew(&name, *owner, ttl).await;
        check!(renewed.is_ok() == is_held, "held: {is_held}, but the renewal says {renewed:?}");
    }
    check!(locker.break_lock(&name, Break::Now).await?.is_some(), "nothing was broken");
    let writer = clients.take(Exclusive).await?;
    for reader in readers {
        check!(reader.release().await.is_err(), "released a broken share");
    }
    check!(clients.is_refused(Shared).await?, "a broken reader's release freed the writer's lock");
    Ok(writer.release().await?)
}

// Proves: own-leases, detached-lease
pub(crate) async fn shares_are_renewed_resumed_and_released_by_their_owner<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let (name, elsewhere, ttl) = (job()?, clients.site.locker().await?, clients.site.long_ttl());
    let first = clients.take(Shared).await?;
    let (second, third) = (clients.take(Shared).await?, clients.take(Shared).await?);
    let owners = [second.owner(), third.owner()];
    second.detach().await?;
    third.detach().await?;
    let [second, third] = owners;
    check!(elsewhere.renew(&name, second, ttl).await?.share() == Shared, "renewed as exclusive");
    let resumed = elsewhere.resume(&name, third, ttl).await?;
    check!(resumed.share() == Shared, "resumed as `{}`", resumed.share());
    check!(elsewhere.resume(&name, OwnerId::random(), ttl).await.is_err(), "resumed a stranger");
    elsewhere.release(&name, second).await?;
    first.release().await?;
    check!(clients.held().await? == [Shared], "the holders are {:?}", clients.held().await);
    check!(resumed.state() == LeaseState::Held, "the last reads {:?}", resumed.state());
    resumed.release().await?;
    Ok(clients.take(Exclusive).await?.release().await?)
}

// Proves: own-leases, unknown-outcome
pub(crate) async fn shares_are_not_doubled_by_a_retry<H: Harness>(site: Site<H>) -> Verdict {
    let clients = Clients::of(site).await?;
    let (name, ttl): (LockName, _) = (job()?, clients.site.long_ttl());
    let first = clients.take(Shared).await?;
    let (faulty, faults) = clients.site.faulty().await?;
    faults.plan(Call::Acquire, Fault::LosesReply, 1);
    let second = faulty.acquire(&name).shared().ttl(ttl).wait(PATIENCE).await?;
    check!(clients.held().await?.len() == 2, "the holders are {:?}", clients.held().await);
    let again = Request::new(name, ttl).with_share(Shared).with_owner(second.owner());
    let found = clients.locker.acquire_for(again, OwnerOrigin::Named).await?;
    check!(found.owner() == second.owner() && found.share() == Shared, "found {found:?}");
    check!(clients.held().await?.len() == 2, "the holders are {:?}", clients.held().await);
    found.release().await?;
    first.release().await?;
    Ok(clients.take(Exclusive).await?.release().await?)
}
