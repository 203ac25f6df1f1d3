//! Why a request waits or is refused, and removing a waiter.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use super::Clients;
use crate::{
    Activity, ErrorKind, Identity, Locker, Options,
    Share::{self, Exclusive, Shared},
    clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, soon},
        harness::{Capability, Harness},
        site::{Site, job},
    },
    spi::Backend,
};

// Proves: reasons
pub(crate) async fn a_refusal_names_the_waiter_that_keeps_a_reader_out<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let reader = clients.take(Shared).await?;
    let writer = clients.queue(Exclusive, 1).await?;
    let waiters = clients.locker.waiters(job()?).await?;
    check!(waiters.iter().all(|waiter| waiter.waited_for.is_some()), "{waiters:?}");
    for wait in [Duration::ZERO, Duration::from_millis(100)] {
        let refused = clients.site.locker().await?.acquire(job()?).shared().wait(wait).await.err();
        let named = refused.as_ref().and_then(|error| error.waiter()).map(|waiter| &waiter.id);
        check!(named == waiters.first().map(|waiter| &waiter.id), "{refused:?}");
    }
    let refused = clients.take(Exclusive).await.err();
    check!(
        refused.as_ref().is_some_and(|error| error.waiter().is_none() && error.holder().is_some()),
        "{refused:?}"
    );
    reader.release().await?;
    Ok(writer.enters().await?.release().await?)
}

// Proves: reasons
pub(crate) async fn a_removed_waiter_gives_up_and_those_behind_it_enter<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let clients = Clients::of(site).await?;
    let (name, first) = (job()?, clients.take(Shared).await?);
    let (mut writer, second) =
        (clients.queue(Exclusive, 1).await?, clients.queue(Shared, 2).await?);
    for id in ["nobody".to_owned(), first.owner().short()] {
        check!(clients.locker.break_waiter(&name, &id).await?.is_none(), "`{id}` was a waiter");
    }
    let id = clients
        .locker
        .waiters(&name)
        .await?
        .first()
        .map(|waiter| waiter.id.clone())
        .unwrap_or_default();
    let removed = clients.locker.break_waiter(&name, &id).await?;
    check!(
        removed.as_ref().is_some_and(|waiter| waiter.id == id && waiter.share == Exclusive),
        "{removed:?}"
    );
    let ended = soon("the writer gives up", &mut writer.0).await??.err();
    check!(
        ended
            .as_ref()
            .is_some_and(|error| error.kind() == ErrorKind::Contended && error.is_waiter_removed()),
        "{ended:?}"
    );
    let second = second.enters().await?;
    check!(clients.locker.waiters(&name).await?.is_empty(), "the writer has come back");
    second.release().await?;
    Ok(first.release().await?)
}

// Proves: reasons
pub(crate) async fn an_activity_is_shown_and_changes_nothing_else<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let identity = Identity {
        label: Some(r#"deploy "4f2a"; waits for \"#.to_owned()),
        ..Options::default().identity
    };
    let options = Options { identity: identity.clone(), ..Options::default() };
    let (locker, other) =
        (Locker::with_options(site.backend().await?, options), site.locker().await?);
    let (name, ended) = (job()?, Activity::Ended { kept_until_ms: 1_800_000_000_000 });
    for share in [Exclusive, Shared] {
        let guard = locker.acquire(&name).share(share).ttl(site.long_ttl()).wait(PATIENCE).await?;
        let token = other.holder(&name).await?.and_then(|holder| holder.token);
        for activity in [Some(&ended), None, Some(&ended)] {
            other.set_activity(&name, guard.owner(), activity).await?;
            let refused = other.try_acquire(&name).await.err();
            let seen = refused
                .as_ref()
                .and_then(|error| error.holder())
                .map(|it| (it.activity.as_ref(), &it.identity, it.share, it.token));
            check!(seen == Some((activity, &identity, share, token)), "{refused:?}");
        }
        let owner = guard.owner();
        other.renew(&name, owner, site.long_ttl()).await?;
        check!(
            activity_of(&other).await? == Some(ended.clone()),
            "a renewal has removed the activity"
        );
        guard.release().await?;
        let late = other.set_activity(&name, owner, None).await;
        check!(late.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost), "{late:?}");
    }
    Ok(())
}

// Proves: reasons
pub(crate) async fn a_set_tells_which_name_it_waits_for<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    let last = other.acquire("last").ttl(ttl).await?;
    let awaits = Some(Activity::Awaits("last".parse()?));
    let seen = async {
        while activity_of(&other).await? != awaits {
            clock::sleep(Duration::from_millis(20)).await;
        }
        Ok::<_, Failure>(last.release().await?)
    };
    let set = locker.acquire_all([job()?, "last".parse()?]).ttl(ttl).wait(PATIENCE);
    let (set, seen) = tokio::join!(set, soon("the set tells", seen));
    let set = seen?.and(Ok(set?))?;
    check!(activity_of(&locker).await?.is_none(), "a set that is granted still waits");
    Ok(set.release().await?)
}

async fn activity_of<B: Backend>(locker: &Locker<B>) -> Result<Option<Activity>, Failure> {
    Ok(locker.holder(&job()?).await?.and_then(|holder| holder.activity))
}

// Proves: downgrade
pub(crate) async fn a_guard_learns_of_a_downgrade_by_its_owner_id<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, other, name) = (site.locker().await?, site.locker().await?, job()?);
    for is_same_locker in [true, false] {
        let guard = locker.acquire(&name).ttl(site.short_ttl()).wait(PATIENCE).await?;
        let (reading, by) = (locker.clone(), if is_same_locker { &locker } else { &other });
        let reader = tokio::spawn(async move { reading.acquire(job()?).shared().await });
        by.downgrade(&name, guard.owner()).await?;
        check!(!is_same_locker || guard.share() == Shared, "the locker has not told its own guard");
        let reader = soon("a reader of the same locker", reader).await???;
        let (share, state) = (guard.share(), guard.state());
        check!(share == Shared, "the guard has `{share}`, and is {state:?}");
        reader.release().await?;
        guard.release().await?;
    }
    Ok(())
}

// Proves: dead-waiters
pub(crate) async fn a_try_that_is_refused_keeps_nobody_out<H: Harness>(site: Site<H>) -> Verdict {
    let (clients, mut cases) = (Clients::of(site).await?, vec![(Shared, Exclusive, Shared)]);
    if clients.site.can().has(Capability::Permits) {
        cases.push((Share::permits(3, 4)?, Share::permits(2, 4)?, Share::permits(1, 4)?));
    }
    for (held, too_much, fitting) in cases {
        let (guard, other) = (clients.take_soon(held).await?, clients.site.locker().await?);
        // A try that was dropped could still be granted after the release.
        let is_over = AtomicBool::new(false);
        let in_vain = async {
            while !is_over.load(Ordering::Relaxed) {
                let is_refused = other.try_acquire(job()?).share(too_much).await.is_err();
                check!(is_refused, "`{too_much}` entered beside `{held}`");
                tokio::task::yield_now().await;
            }
            Verdict::Ok(())
        };
        let fits = async {
            for round in 0..20 {
                check!(
                    !clients.is_refused(fitting).await?,
                    "`{fitting}` was refused in round {round}"
                );
            }
            is_over.store(true, Ordering::Relaxed);
            Ok(())
        };
        tokio::try_join!(in_vain, fits)?;
        guard.release().await?;
    }
    Ok(())
}
