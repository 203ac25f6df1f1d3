//! The tokens that a grant reserves for passing its lease between tasks: every later grant has a greater one.

use cerrojo::{
    backend::postgres::{Postgres, PostgresLease},
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_tests::{LONG, Outcome, granted, soon, ttl, until};
use futures_util::future::try_join_all;

use super::{
    crash::site_that_forgets,
    released::{make, released},
    site::{Ask, Form, Site},
};

const NAME: &str = "a";
const SEQUENCE: &str = "\"cerrojo\".\"lock_token\"";
const LOWEST: &str = "\"cerrojo\".\"lock_lowest\"()";

fn request(name: &str, successors: u8) -> Outcome<Request> {
    Ok(Request::new(name.parse()?, ttl(60_000)).with_successors(successors).with_wait(LONG))
}

/// Passes the lease as often as it allows. Returns how often, and the last holder's token.
fn pass_on(lease: &mut PostgresLease) -> (u8, u64) {
    let (mut passed, mut token) = (0, lease.grant().number.get());
    while lease.pass() {
        assert!(lease.grant().number.get() > token);
        (passed, token) = (passed + 1, lease.grant().number.get());
    }
    assert_eq!(lease.grant().number.get(), token, "a refused pass has changed the token");
    (passed, token)
}

async fn next_token(store: &Postgres, name: &str) -> Outcome<u64> {
    let mut lease = granted(store, &request(name, 0)?).await?;
    assert!(!lease.pass());
    lease.release().await?;
    Ok(lease.grant().number.get())
}

async fn count(site: &Site) -> Outcome<i64> {
    site.session().await?.number(&format!("SELECT last_value FROM {SEQUENCE}")).await
}

/// The next grant is that of a client of an earlier release.
// Proves: rising-tokens
pub(crate) async fn a_passed_lease_has_rising_tokens_below_the_next_grant(site: Site) -> Outcome {
    let (store, session) = (site.store().await?, site.session().await?);
    let mut lease = granted(&store, &request(NAME, 63)?).await?;
    let first = lease.grant().number.get();
    let (passed, last) = pass_on(&mut lease);
    assert_eq!(passed, 63);
    lease.renew().await?;
    assert_eq!((lease.grant().number.get(), lease.pass()), (last, false));
    assert_eq!(session.token(NAME).await?.cast_unsigned(), first);
    lease.release_private().await?;
    let next = Ask { name: NAME, owner: 1, ttl_ms: 60_000, waits: false };
    assert_eq!(session.ask(&Form::Batch.acquire(&[next])).await?, "granted");
    assert!(session.token(NAME).await?.cast_unsigned() > last);
    Ok(())
}

// Proves: rising-tokens
pub(crate) async fn each_grant_of_a_batch_has_tokens_for_its_own_successors(site: Site) -> Outcome {
    let store = site.store().await?;
    let requests = (0..40).map(|number| request(&format!("name/{number:02}"), number));
    let requests = requests.collect::<Outcome<Vec<_>>>()?;
    let leases = try_join_all(requests.iter().map(|request| granted(&store, request))).await?;
    // The greatest token comes first, before other grants take the sequence further.
    for (request, mut lease) in requests.iter().zip(leases).rev() {
        let (passed, last) = pass_on(&mut lease);
        assert_eq!(passed, request.successors());
        lease.release_private().await?;
        assert!(next_token(&store, request.name().as_str()).await? > last);
    }
    Ok(())
}

/// The shorter TTL is handed over whole, so its lease needs no renewal.
// Proves: rising-tokens
pub(crate) async fn a_lease_that_was_handed_over_has_tokens_to_pass(site: Site) -> Outcome {
    let (store, others, session) =
        (site.store().await?, site.store().await?, site.session().await?);
    for ttl_ms in [2_000, 60_000] {
        let mut holder = granted(&others, &request(NAME, 0)?).await?;
        let request = Request::new(NAME.parse()?, ttl(ttl_ms)).with_successors(9).with_wait(LONG);
        let hands_over = async {
            let hearing = "SELECT count(*) FROM \"cerrojo\".\"lock_waiter\" WHERE channel <> ''";
            until("a waiter that hears", async || Ok(session.number(hearing).await? == 1)).await?;
            Ok(holder.release().await?)
        };
        let both = async { tokio::try_join!(granted(&store, &request), hands_over) };
        let (mut lease, ()) = soon("a hand-over", both).await??;
        assert!(!lease.is_provisional());
        let (passed, last) = pass_on(&mut lease);
        assert_eq!(passed, 9);
        lease.release_private().await?;
        assert!(next_token(&others, NAME).await? > last);
    }
    Ok(())
}

/// The answer to the first request is lost, or that request comes late, after the lease has been passed.
// Proves: rising-tokens
pub(crate) async fn a_repeated_acquire_has_its_first_token_and_tokens_to_pass(
    site: Site,
) -> Outcome {
    let (store, request) = (site.store().await?, request(NAME, 5)?);
    let unheard = granted(&store, &request).await?;
    let mut lease = granted(&store, &request).await?;
    assert_eq!(lease.grant(), unheard.grant());
    let (passed, last) = pass_on(&mut lease);
    assert_eq!(passed, 5);
    granted(&store, &request).await?;
    lease.renew().await?;
    lease.release_private().await?;
    assert!(next_token(&store, NAME).await? > last);
    Ok(())
}

pub(crate) async fn a_refused_acquire_reserves_nothing(site: Site) -> Outcome {
    let store = site.store().await?;
    let _holder = granted(&store, &request(NAME, 0)?).await?;
    let before = count(&site).await?;
    let request = Request::new(NAME.parse()?, ttl(60_000)).with_successors(63);
    assert!(matches!(store.acquire(&request).await?, Acquired::Refused(_)));
    assert_eq!(count(&site).await?, before);
    Ok(())
}

/// It reads the sequence before any request, because a new life would raise it anyway.
// Proves: rising-tokens
pub(crate) async fn reserved_tokens_outlast_a_crash(_: Site) -> Outcome {
    let site = site_that_forgets().await?;
    let mut lease = granted(&site.store().await?, &request(NAME, 63)?).await?;
    let (passed, last) = pass_on(&mut lease);
    site.server.kill()?;
    site.server.restart()?;
    let next = site.session().await?.number("SELECT \"cerrojo\".\"lock_next_token\"()").await?;
    assert!(passed == 63 && next.cast_unsigned() > last, "{next} after {last}");
    Ok(())
}

/// The store has used all that its clock allows. Then it reserves a million tokens more, if it may.
// Proves: rising-tokens
pub(crate) async fn passing_at_full_speed_repeats_no_token_after_a_restore(site: Site) -> Outcome {
    let (store, session) = (site.store().await?, site.session().await?);
    let backup = session.number(&format!("SELECT setval('{SEQUENCE}', {LOWEST})")).await?;
    let flood = "SELECT sum(\"cerrojo\".\"lock_reserve\"(63)) FROM generate_series(1, 16000)";
    assert!(session.number(flood).await? > 0);
    let mut lease = granted(&store, &request(NAME, 63)?).await?;
    let (_, last) = pass_on(&mut lease);
    let restore = format!(
        "SELECT setval('{SEQUENCE}', {backup}); DELETE FROM \"cerrojo\".\"lock\";
         UPDATE \"cerrojo\".\"lock_life\" SET life = 'other'"
    );
    session.ask(&restore).await?;
    let next = next_token(&store, NAME).await?;
    assert!(next > last, "{next} after {last}");
    Ok(())
}

/// As after its clock was set back by an hour.
// Proves: rising-tokens
pub(crate) async fn a_store_that_is_ahead_of_its_clock_reserves_nothing(site: Site) -> Outcome {
    let (store, session) = (site.store().await?, site.session().await?);
    let ahead =
        session.number(&format!("SELECT setval('{SEQUENCE}', {LOWEST} + 360000000)")).await?;
    let mut lease = granted(&store, &request(NAME, 63)?).await?;
    assert!(!lease.pass());
    assert_eq!(count(&site).await?, ahead + 1);
    Ok(lease.release_private().await?)
}

/// The `init` of the first release then puts its own functions back, and passing goes on.
// Proves: rising-tokens
pub(crate) async fn older_tables_pass_nothing_until_init_has_run(site: Site) -> Outcome {
    let site = released(&site)?;
    let passes = async || -> Outcome<u8> {
        let store = site.store().await?;
        let mut lease = granted(&store, &request(NAME, 7)?).await?;
        let (passed, last) = pass_on(&mut lease);
        lease.release_private().await?;
        assert!(next_token(&store, NAME).await? > last);
        Ok(passed)
    };
    assert_eq!(passes().await?, 0);
    Postgres::builder(&site.url_of("postgres")).init().await?;
    assert_eq!(passes().await?, 7);
    make(&site)?;
    assert_eq!(passes().await?, 7);
    Ok(())
}
