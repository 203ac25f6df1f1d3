//! How large tokens are, and what happens when there are no more.

use cerrojo::ErrorKind;
use cerrojo_tests::{LONG, Outcome};

use super::site::Site;

/// The sequence of a table ends here: 62 bits.
const LAST: i64 = (1 << 62) - 1;

/// Steps of 10 microseconds since 2025. So every language can read them: below 2^53.
// Proves: rising-tokens
pub(crate) async fn a_new_life_begins_at_the_timeline_times_2_to_the_44_plus_the_clock(
    site: Site,
) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    let timeline = session.number("SELECT timeline_id FROM pg_control_checkpoint()").await?;
    let clock =
        "SELECT (1e5 * extract(epoch FROM clock_timestamp() - '2025-01-01 00:00:00+00'))::bigint";
    let before = session.number(clock).await?;
    session.ask("UPDATE \"cerrojo\".\"lock_life\" SET life = 'other'").await?;
    let first = locks.acquire("a").wait(LONG).await?;
    let (token, after) = (i64::try_from(first.token().get())?, session.number(clock).await?);
    assert!((before..=after + 1).contains(&(token - (timeline << 44))), "{token} at {before}");
    first.release().await?;
    let next = locks.acquire("a").wait(LONG).await?;
    assert_eq!(i64::try_from(next.token().get())?, token + 1);
    next.release().await?;
    Ok(())
}

// Proves: rising-tokens
pub(crate) async fn a_store_without_further_tokens_grants_nothing_and_says_so(
    site: Site,
) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    session.ask(&format!("SELECT setval('\"cerrojo\".\"lock_token\"', {})", LAST - 1)).await?;
    let last = locks.acquire("a").await?;
    assert!(last.token().get() > u64::try_from(LAST)?);
    for wait in [std::time::Duration::ZERO, LONG] {
        let error = locks.acquire("b").wait(wait).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
        assert!(error.to_string().contains("reached maximum value of sequence"), "{error}");
    }
    assert_eq!(session.owner("b").await?, None);
    assert_eq!(locks.list(None, 10).await?.len(), 1);
    Ok(last.release().await?)
}

// Proves: rising-tokens
pub(crate) async fn a_timeline_that_no_token_has_room_for_is_refused(site: Site) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    let timeline =
        "CREATE OR REPLACE FUNCTION \"cerrojo\".\"lock_timeline\"() RETURNS bigint LANGUAGE sql AS";
    session.ask(&format!("{timeline} 'SELECT 8192::bigint'")).await?;
    session.ask("UPDATE \"cerrojo\".\"lock_life\" SET life = ''").await?;
    let error = locks.acquire("a").wait(LONG).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    assert!(error.to_string().contains("timeline 8192"), "{error}");
    Ok(())
}
