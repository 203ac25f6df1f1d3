//! Requests that meet another request's open transaction. Nobody is left waiting for a free lock, and a client that gives up
//! takes back its grant or place even if that is not committed yet.

use std::time::Duration;

use cerrojo::ErrorKind;
use cerrojo_tests::{LONG, Outcome, soon, ttl, until};

use super::site::{Ask, Session, Site, acquire, break_now, leave, release, renew};

const NAME: &str = "a";
const HOLDER: Ask = Ask { name: NAME, owner: 1, ttl_ms: 60_000, waits: false };
const WAITER: Ask = Ask { owner: 2, waits: true, ..HOLDER };

// Proves: progress
pub(crate) async fn who_queues_while_the_lock_is_released_is_made_the_owner(site: Site) -> Outcome {
    queues_while(&site, &release(&[HOLDER])).await
}

// Proves: progress
pub(crate) async fn who_queues_while_the_lock_is_broken_is_made_the_owner(site: Site) -> Outcome {
    queues_while(&site, &break_now(NAME)).await
}

// Proves: progress
pub(crate) async fn who_asks_while_the_lock_is_released_is_not_left_waiting(site: Site) -> Outcome {
    asks_while(&site, &release(&[HOLDER])).await
}

// Proves: progress
pub(crate) async fn who_asks_while_the_lock_is_broken_is_not_left_waiting(site: Site) -> Outcome {
    asks_while(&site, &break_now(NAME)).await
}

/// The waiter has the row, and commits when the call that frees the lock has begun.
async fn queues_while(site: &Site, freeing: &str) -> Outcome {
    let (waiter, other, observer) = sessions(site).await?;
    waiter.ask("BEGIN").await?;
    assert_eq!(waiter.ask(&acquire(&[WAITER])).await?, "held");
    let call = other.call(freeing);
    call.settle(&observer).await?;
    waiter.ask("COMMIT").await?;
    if call.answer().await? == "busy" {
        other.until_not_busy(freeing).await?;
    }
    is_handed_over(&observer).await
}

/// What frees the lock has the row, and commits when the waiter has begun to ask.
async fn asks_while(site: &Site, freeing: &str) -> Outcome {
    let (waiter, other, observer) = sessions(site).await?;
    other.ask("BEGIN").await?;
    other.ask(freeing).await?;
    let call = waiter.call(&acquire(&[WAITER]));
    call.settle(&observer).await?;
    other.ask("COMMIT").await?;
    if call.answer().await? == "busy" {
        assert_eq!(waiter.until_not_busy(&acquire(&[WAITER])).await?, "granted");
    }
    is_handed_over(&observer).await
}

async fn sessions(site: &Site) -> Outcome<(Session, Session, Session)> {
    let (waiter, other) = (site.client().await?, site.client().await?);
    assert_eq!(other.ask(&acquire(&[HOLDER])).await?, "granted");
    Ok((waiter, other, site.session().await?))
}

async fn is_handed_over(observer: &Session) -> Outcome {
    assert_eq!(observer.owner(NAME).await?, Some(WAITER.owner));
    assert_eq!(observer.waiting(NAME).await?, 0);
    Ok(())
}

/// The library's release is in flight while another transaction holds the row.
// Proves: progress
pub(crate) async fn a_release_is_asked_again_until_the_row_is_nobodys(site: Site) -> Outcome {
    let (locks, others, somebody) =
        (site.locks().await?, site.locks().await?, site.session().await?);
    let guard = locks.acquire(NAME).await?;
    let token = guard.token();
    let waiter = tokio::spawn(async move { others.acquire(NAME).ttl(ttl(5_000)).wait(LONG).await });
    until("a waiter", async || Ok(somebody.waiting(NAME).await? == 1)).await?;
    somebody.ask("BEGIN; SELECT FROM \"cerrojo\".\"lock\" FOR UPDATE").await?;
    let released = tokio::spawn(guard.release());
    site.until_asked("give_back").await?;
    assert!(!released.is_finished() && !waiter.is_finished());
    somebody.ask("COMMIT").await?;
    soon("a release", released).await???;
    let next = soon("the waiter", waiter).await???;
    assert!(next.token() > token);
    Ok(next.release().await?)
}

/// A notification of a hand-over that ended before the waiter's latest request: another has the lock, and the waiter is in the queue.
pub(crate) async fn news_from_before_the_latest_request_are_not_taken_for_a_grant(
    site: Site,
) -> Outcome {
    let (locks, others, somebody) =
        (site.locks().await?, site.locks().await?, site.session().await?);
    let guard = locks.acquire(NAME).await?;
    let token = guard.token();
    let waiter = tokio::spawn(async move { others.acquire(NAME).wait(LONG).await });
    let heard = "SELECT count(*) FROM \"cerrojo\".\"lock_waiter\" WHERE channel <> ''";
    until("a waiter that hears", async || Ok(somebody.number(heard).await? == 1)).await?;
    let asked = "SELECT asked FROM \"cerrojo\".\"lock_waiter\"";
    let before = somebody.number(asked).await?;
    somebody
        .ask(
            "SELECT pg_notify(channel, concat_ws(' ', 'granted', 2000, asked - 1, 7, replace(owner::text, '-', '')))
             FROM \"cerrojo\".\"lock_waiter\"",
        )
        .await?;
    until("a request", async || Ok(somebody.number(asked).await? > before)).await?;
    assert!(!waiter.is_finished());
    guard.release().await?;
    let next = soon("the waiter", waiter).await???;
    assert!(next.token() > token);
    Ok(next.release().await?)
}

const ASK: Ask = Ask { name: "a", owner: 1, ttl_ms: 60_000, waits: false };
/// The owner of an earlier request.
const OTHER: Ask = Ask { owner: 2, ..ASK };

pub(crate) async fn a_grant_of_a_new_row_that_is_not_committed_yet_is_taken_back(
    site: Site,
) -> Outcome {
    is_taken_back(&site, (ASK, "granted"), "released").await
}

pub(crate) async fn a_grant_of_a_free_row_that_is_not_committed_yet_is_taken_back(
    site: Site,
) -> Outcome {
    let client = site.client().await?;
    client.ask(&acquire(&[OTHER])).await?;
    assert_eq!(client.ask(&release(&[OTHER])).await?, "released");
    is_taken_back(&site, (ASK, "granted"), "released").await
}

pub(crate) async fn a_place_in_the_queue_that_is_not_committed_yet_is_taken_back(
    site: Site,
) -> Outcome {
    site.client().await?.ask(&acquire(&[OTHER])).await?;
    is_taken_back(&site, (Ask { waits: true, ..ASK }, "held"), "gone").await
}

pub(crate) async fn an_uncommitted_place_behind_its_own_broken_lease_is_taken_back(
    site: Site,
) -> Outcome {
    let (session, again) = (site.session().await?, Ask { waits: true, ..ASK });
    assert_eq!(session.ask(&acquire(&[ASK])).await?, "granted");
    session.ask("SELECT FROM \"cerrojo\".\"lock_break\"('a', false)").await?;
    assert_eq!(before_the_commit(&site, (again, "held"), &leave(&[again])).await?, "renewed");
    assert_eq!(session.owner(ASK.name).await?, Some(ASK.owner));
    assert_eq!(session.waiting(ASK.name).await?, 0);
    Ok(())
}

async fn is_taken_back(site: &Site, (asked, answer): (Ask, &str), taken_back: &str) -> Outcome {
    assert_eq!(before_the_commit(site, (asked, answer), &release(&[asked])).await?, taken_back);
    let observer = site.session().await?;
    assert_ne!(observer.owner(ASK.name).await?, Some(ASK.owner));
    assert_eq!(observer.waiting(ASK.name).await?, 0);
    Ok(())
}

/// The final answer to `giving_up`, which is first sent while the transaction of the acquire is still open.
async fn before_the_commit(
    site: &Site,
    (asked, answer): (Ask, &str),
    giving_up: &str,
) -> Outcome<String> {
    let (slow, client, observer) =
        (site.client().await?, site.client().await?, site.session().await?);
    slow.ask("BEGIN").await?;
    assert_eq!(slow.ask(&acquire(&[asked])).await?, answer);
    let call = client.call(giving_up);
    call.settle(&observer).await?;
    slow.ask("COMMIT").await?;
    let said = call.answer().await?;
    if said == "busy" { client.until_not_busy(giving_up).await } else { Ok(said) }
}

pub(crate) async fn a_release_of_what_never_was_leaves_nothing(site: Site) -> Outcome {
    assert_eq!(site.client().await?.ask(&release(&[ASK])).await?, "gone");
    let rows = site.session().await?.number("SELECT count(*) FROM \"cerrojo\".\"lock\"").await?;
    assert_eq!(rows, 0);
    Ok(())
}

/// A break names the lease that it has seen: so one that comes late means nobody who came after it.
pub(crate) async fn a_break_takes_the_lease_that_it_names_and_no_other(site: Site) -> Outcome {
    let session = site.session().await?;
    let (first, next) = (ASK, OTHER);
    assert_eq!(session.ask(&acquire(&[first])).await?, "granted");
    let seen_first = break_as_seen(&session).await?;
    assert_eq!(session.ask(&release(&[first])).await?, "released");
    assert_eq!(session.ask(&acquire(&[next])).await?, "granted");
    let seen = break_as_seen(&session).await?;
    assert_eq!(session.ask(&renew(&[next])).await?, "granted");
    for late in [seen_first, seen] {
        assert_eq!(session.ask(&late).await?, "renewed");
        assert_eq!(session.owner(ASK.name).await?, Some(next.owner));
    }
    assert_eq!(session.ask(&break_as_seen(&session).await?).await?, "held");
    assert_eq!(session.owner(ASK.name).await?, None);
    Ok(())
}

async fn break_as_seen(session: &Session) -> Outcome<String> {
    let seen =
        "SELECT token || ', ' || \"cerrojo\".\"lock_micros\"(expires_at) FROM \"cerrojo\".\"lock\"";
    let seen = session.ask(seen).await?;
    Ok(format!("SELECT outcome FROM \"cerrojo\".\"lock_take_away\"('{}', true, {seen})", ASK.name))
}

/// The lock changes hands behind the waiter's back. A busy machine may need longer for that than the wait lasts.
pub(crate) async fn a_wait_that_ends_in_vain_names_who_has_the_lock_by_then(site: Site) -> Outcome {
    let (session, locks) = (site.session().await?, site.locks().await?);
    site.client().await?.ask(&acquire(&[ASK])).await?;
    let next = "UPDATE \"cerrojo\".\"lock\" SET token = token + 1 WHERE name = 'a' RETURNING token";
    for wait_ms in [1_500, 6_000, 24_000] {
        let locks = locks.clone();
        let wait = Duration::from_millis(wait_ms);
        let waiting = tokio::spawn(async move { locks.acquire(ASK.name).wait(wait).await });
        until("a waiter", async || {
            Ok(waiting.is_finished() || session.waiting(ASK.name).await? == 1)
        })
        .await?;
        let token = session.number(next).await?;
        if waiting.is_finished() {
            continue;
        }
        let error = waiting.await?.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
        let named = error.holder().and_then(|holder| holder.token);
        assert_eq!(named, Some(u64::try_from(token)?));
        return Ok(());
    }
    Err("the machine is too busy".into())
}
