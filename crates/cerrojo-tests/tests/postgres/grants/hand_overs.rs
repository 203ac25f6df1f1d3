//! A hand-over need not wait for the disk if its waiter renews the lease before anyone uses it.

use cerrojo::{
    ErrorKind,
    spi::{Backend, Lease, Request},
};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{LONG, Outcome, granted, kind, soon, ttl, until};

use super::{
    crash::site_that_forgets,
    site::{Ask, Form, Session, Site, acquire, release},
};
use crate::server::connect;

const HOLDER: Ask = Ask { name: "a", owner: 1, ttl_ms: 60_000, waits: false };
const WAITER: Ask = Ask { owner: 2, waits: true, ..HOLDER };

fn request() -> Outcome<Request> {
    Ok(Request::new(HOLDER.name.parse()?, ttl(60_000)).with_wait(LONG))
}

async fn until_a_waiter_listens(session: &Session) -> Outcome {
    let hearing = "SELECT count(*) FROM \"cerrojo\".\"lock_waiter\" WHERE channel <> ''";
    until("a waiter that hears", async || Ok(session.number(hearing).await? == 1)).await
}

async fn hand_over(session: &Session) -> Outcome {
    until_a_waiter_listens(session).await?;
    assert_eq!(session.until_not_busy(&release(&[HOLDER])).await?, "released");
    Ok(())
}

/// Clients of earlier releases have channels without the prefix. A short TTL is handed over whole, and is not renewed.
// Proves: one-holder
pub(crate) async fn only_a_hand_over_that_is_renewed_before_use_skips_the_sync(
    site: Site,
) -> Outcome {
    let session = site.session().await?;
    let waiters = [
        ("cerrojo_2_ab", 2_001, "off"),
        ("cerrojo_2_ab", 2_000, "on"),
        ("cerrojo_2ab", 60_000, "on"),
    ];
    for (channel, ttl_ms, wanted) in waiters {
        for form in [Form::Single, Form::Batch] {
            assert_eq!(session.ask(&acquire(&[HOLDER])).await?, "granted");
            assert_eq!(session.ask(&acquire(&[Ask { ttl_ms, ..WAITER }])).await?, "held");
            let listens = format!("UPDATE \"cerrojo\".\"lock_waiter\" SET channel = '{channel}'");
            let releases = form.release(&[HOLDER]);
            let said =
                session.ask(&format!("{listens}; {releases}; SHOW synchronous_commit")).await?;
            assert_eq!(said, format!("released\n{wanted}"), "{channel}, {ttl_ms} ms");
            session.ask(&release(&[WAITER])).await?;
        }
    }
    Ok(())
}

// Proves: one-holder
pub(crate) async fn a_lease_that_was_handed_over_outlasts_a_crash(_: Site) -> Outcome {
    let site = site_that_forgets().await?;
    let (store, session, request) = (site.store().await?, site.session().await?, request()?);
    assert_eq!(session.ask(&acquire(&[HOLDER])).await?, "granted");
    let (lease, ()) = tokio::try_join!(granted(&store, &request), hand_over(&session))?;
    site.server.kill()?;
    site.server.restart()?;
    let token = site.session().await?.token(HOLDER.name).await?;
    assert_eq!(token.cast_unsigned(), lease.grant().number.get());
    Ok(())
}

/// The waiter hears of the hand-over. Before its renewal arrives, the row is as a crash may leave it.
// Proves: one-holder
pub(crate) async fn a_waiter_whose_hand_over_is_undone_waits_on(site: Site) -> Outcome {
    let (proxy, server) = (Proxy::start(site.server.port())?, site.server.address());
    let url = site.url().replace(&server, &proxy.address());
    let store = connect(&format!("{url}&listen={server}&call_limit_ms=20000")).await?;
    let (session, request) = (site.session().await?, request()?);
    assert_eq!(session.ask(&acquire(&[HOLDER])).await?, "granted");
    session.ask("CREATE TEMP TABLE saved AS TABLE \"cerrojo\".\"lock\"").await?;
    let waiter = tokio::spawn(async move { granted(&store, &request).await });
    until_a_waiter_listens(&session).await?;
    proxy.hold(Direction::ToServer)?;
    let sent = proxy.counts()?.to_server.arrived;
    hand_over(&session).await?;
    let undone = session.token(HOLDER.name).await?;
    until("a request", async || {
        Ok(waiter.is_finished() || proxy.counts()?.to_server.arrived > sent)
    })
    .await?;
    assert!(!waiter.is_finished(), "it has a lease that may not be durable");
    session
        .ask("DELETE FROM \"cerrojo\".\"lock\"; INSERT INTO \"cerrojo\".\"lock\" TABLE saved")
        .await?;
    proxy.flow(Direction::ToServer)?;
    hand_over(&session).await?;
    let lease = soon("the waiter", waiter).await???;
    assert!(lease.grant().number.get() > undone.cast_unsigned());
    Ok(())
}

/// The renewal is never sent. The store has granted the lock all the same, so the keeper has to give it back.
// Proves: unknown-outcome
pub(crate) async fn a_hand_over_that_cannot_be_confirmed_has_an_unknown_outcome(
    site: Site,
) -> Outcome {
    let (proxy, server) = (Proxy::start(site.server.port())?, site.server.address());
    let url = site.url().replace(&server, &proxy.address());
    let store = connect(&format!("{url}&listen={server}")).await?;
    let (session, request) = (site.session().await?, request()?);
    assert_eq!(session.ask(&acquire(&[HOLDER])).await?, "granted");
    let waiter = tokio::spawn(async move { kind(store.acquire(&request).await) });
    until_a_waiter_listens(&session).await?;
    proxy.refuse()?;
    proxy.cut()?;
    hand_over(&session).await?;
    assert_eq!(soon("the waiter", waiter).await??, Some(ErrorKind::Indeterminate));
    Ok(())
}
