//! Tokens rise: in races for a row, at the limits of their range, in a very busy store, and over restarts, restores and
//! promotions.
//!
//! A *life* of a server lasts from one start, restore or promotion to the next.

use std::sync::Arc;

use cerrojo::{ErrorKind, Instant, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, rounds, soon, ttl};

use super::{
    released::{make, released},
    site::{Ask, Session, Site, acquire, prune, release},
};
use crate::server::{OnServer, fast, start};

const NAME: &str = "a";
const EARLIER: Ask = Ask { name: NAME, owner: 1, ttl_ms: 60_000, waits: false };
const LATER: Ask = Ask { owner: 2, ..EARLIER };

// Proves: rising-tokens
pub(crate) async fn a_grant_that_met_a_new_row_has_the_greater_token(site: Site) -> Outcome {
    overtaken(&site, "INSERT INTO \"cerrojo\".\"lock\" (name) VALUES ('a')").await
}

// Proves: rising-tokens
pub(crate) async fn a_grant_that_met_a_taken_row_has_the_greater_token(site: Site) -> Outcome {
    make_free(&site).await?;
    overtaken(&site, "SELECT FROM \"cerrojo\".\"lock\" FOR UPDATE").await
}

// Proves: rising-tokens
pub(crate) async fn a_grant_that_met_a_pruned_row_has_the_greater_token(site: Site) -> Outcome {
    make_free(&site).await?;
    overtaken(&site, &prune()).await
}

/// Somebody's transaction has the row before the later request comes, and is granted the lock, and gives it back, after that has come.
async fn overtaken(site: &Site, take_row: &str) -> Outcome {
    let (somebody, later, observer) =
        (site.session().await?, site.client().await?, site.session().await?);
    somebody.ask("BEGIN").await?;
    somebody.ask(take_row).await?;
    let call = later.call(&acquire(&[LATER]));
    call.settle(&observer).await?;
    assert_eq!(somebody.ask(&acquire(&[EARLIER])).await?, "granted");
    let token = somebody.token(NAME).await?;
    assert_eq!(somebody.ask(&release(&[EARLIER])).await?, "released");
    somebody.ask("COMMIT").await?;
    if call.answer().await? == "busy" {
        assert_eq!(later.until_not_busy(&acquire(&[LATER])).await?, "granted");
    }
    assert!(observer.token(NAME).await? > token);
    Ok(())
}

/// A late request of the owner, for example, can cause such a new grant.
pub(crate) async fn a_grant_whose_owner_was_granted_anew_is_lost_at_its_next_renewal(
    site: Site,
) -> Outcome {
    let guard = site.locks().await?.acquire(NAME).ttl(ttl(9_000)).await?;
    let session = site.session().await?;
    session
        .ask("UPDATE \"cerrojo\".\"lock\" SET token = \"cerrojo\".\"lock_next_token\"()")
        .await?;
    let end = guard.valid_until().ok_or("it is lost already")?;
    soon("a loss", guard.lost()).await?;
    assert!(Instant::now() < end, "nobody looked at the token");
    Ok(())
}

async fn make_free(site: &Site) -> Outcome {
    let session = site.client().await?;
    assert_eq!(session.ask(&acquire(&[EARLIER])).await?, "granted");
    assert_eq!(session.ask(&release(&[EARLIER])).await?, "released");
    Ok(())
}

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

/// What the `init` of 0.1.0 (ddb1128) writes over the functions that begin a new life.
const RELEASED_LIFE: &str = include_str!("life_ddb1128.sql");
const HOUR_NANOS: i64 = 3_600_000_000_000;
/// An hour of 50,000 grants a second.
const GRANTS_AN_HOUR: i64 = 180_000_000;

async fn init(site: &Site) -> Outcome {
    Ok(Postgres::builder(&site.url_of("postgres")).init().await?)
}

async fn token(site: &Site) -> Outcome<u64> {
    let guard = site.locks().await?.acquire("a").wait(LONG).await?;
    let token = guard.token().get();
    guard.release().await?;
    Ok(token)
}

/// The token of the last of so many grants.
async fn token_after(site: &Site, grants: i64) -> Outcome<u64> {
    token(site).await?;
    let sequence = "\"cerrojo\".\"lock_token\"";
    let count = format!("SELECT setval('{sequence}', last_value + {grants}) FROM {sequence}");
    site.session().await?.ask(&count).await?;
    token(site).await
}

/// A store of the first release, on a server of its own whose clock can be set.
async fn released_alone() -> Outcome<Site> {
    released(&Site::on(Arc::new(start(&fast().clock_skew())?)).await?)
}

// Proves: rising-tokens
pub(crate) async fn a_released_store_grants_beyond_the_end_of_its_sequence_after_init(
    site: Site,
) -> Outcome {
    let site = released(&site)?;
    let before = token_after(&site, (1 << 40) - 3).await?;
    init(&site).await?;
    // A standby that lacks the upgrade can still be promoted: there is no jump.
    assert_eq!([token(&site).await?, token(&site).await?], [before + 1, before + 2]);
    make(&site)?;
    assert_eq!(token(&site).await?, before + 3);
    Ok(())
}

/// Without an archive, each restore of the backup begins the same timeline.
// Proves: rising-tokens
pub(crate) async fn a_busy_store_repeats_no_token_after_restores_whichever_release_ran_init_last(
    _: Site,
) -> Outcome {
    let site = released_alone().await?;
    init(&site).await?;
    site.session().await?.ask(RELEASED_LIFE).await?;
    let backup = site.server.back_up()?;
    site.server.mark_restore_point("here")?;
    let mut forgotten = 0;
    for hours in 0..2 {
        let server = Arc::new(fast().clock_skew().restored(&backup, "here").start()?);
        server.set_clock_nanos(hours * HOUR_NANOS)?;
        let there = Site { server, table: site.table.clone() };
        let next = token(&there).await?;
        assert!(forgotten < next && next < 1 << 53, "{next} after {forgotten}");
        forgotten = token_after(&there, GRANTS_AN_HOUR).await?;
    }
    Ok(())
}

/// As the page says: `store init`, and then a restart.
// Proves: rising-tokens
pub(crate) async fn a_backup_from_before_an_upgrade_repeats_no_token_after_init(
    _: Site,
) -> Outcome {
    let site = released_alone().await?;
    let backup = site.server.back_up()?;
    init(&site).await?;
    site.server.restart()?;
    let forgotten = token_after(&site, GRANTS_AN_HOUR).await?;
    site.server.set_clock_nanos(HOUR_NANOS)?;
    site.server.restore(&backup)?;
    init(&site).await?;
    site.server.restart()?;
    let next = token(&site).await?;
    assert!(forgotten < next, "{next} after {forgotten}");
    Ok(())
}

/// A server that is unused since its start may hold an older backup. Any other may have a standby that lacks the upgrade.
// Proves: rising-tokens
pub(crate) async fn an_upgrade_makes_tokens_leap_only_on_a_server_that_is_unused_since_its_start(
    site: Site,
) -> Outcome {
    let session = site.session().await?;
    let released = format!("DROP FUNCTION \"cerrojo\".\"lock_leap\" CASCADE; {RELEASED_LIFE}");
    let before = token(&site).await?;
    session.ask(&released).await?;
    init(&site).await?;
    assert_eq!(token(&site).await?, before + 1);
    session.ask(&released).await?;
    session.ask("UPDATE \"cerrojo\".\"lock_life\" SET life = 'other'").await?;
    init(&site).await?;
    assert!(token(&site).await? > 1 << 44);
    Ok(())
}

/// The sequence has the value of a late timeline, which this cluster's clock would not reach for decades.
// Proves: rising-tokens
pub(crate) async fn a_store_from_another_cluster_repeats_no_token_after_a_restore(
    site: Site,
) -> Outcome {
    let session = site.session().await?;
    let restored = async |count: i64| {
        let set = format!("SELECT setval('\"cerrojo\".\"lock_token\"', {count})");
        session.ask(&format!("{set}; UPDATE \"cerrojo\".\"lock_life\" SET life = 'other'")).await
    };
    restored(20 << 44).await?;
    session.ask("UPDATE \"cerrojo\".\"lock_store\" SET cluster = cluster + 1").await?;
    init(&site).await?;
    let count = session.number("SELECT last_value FROM \"cerrojo\".\"lock_token\"").await?;
    let forgotten = token(&site).await?;
    restored(count).await?;
    let next = token(&site).await?;
    assert!(forgotten < next, "{next} after {forgotten}");
    Ok(())
}

/// The state of a server that decides its tokens. One real server simulates many by switching between such states, so the test
/// can restart, restore and promote them at random, with clocks that differ, while an old primary lives on.
#[derive(Clone, Debug)]
struct Life {
    timeline: u32,
    count: i64,
    /// As the store remembers it; empty: it comes to life with the next request.
    life: String,
}

/// Numbers that look random, the same for the same seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % sides
    }
}

impl Life {
    /// What so many requests are granted there.
    async fn grant(&mut self, session: &Session, requests: u64) -> Outcome<Vec<i64>> {
        let Self { timeline, count, life } = &self;
        let be = format!(
            "CREATE OR REPLACE FUNCTION \"cerrojo\".\"lock_wal\"() RETURNS text LANGUAGE sql AS $$ SELECT '{timeline:08X}' $$;
             SELECT setval('\"cerrojo\".\"lock_token\"', {count});
             DELETE FROM \"cerrojo\".\"lock_life\";
             INSERT INTO \"cerrojo\".\"lock_life\" (life) VALUES ('{life}')"
        );
        session.ask(&be).await?;
        session.ask("SELECT \"cerrojo\".\"lock_begin\"(NULL, 0)").await?;
        let tokens = "SELECT \"cerrojo\".\"lock_next_token\"() FROM generate_series(1,";
        let tokens = session.ask(&format!("{tokens} {requests})")).await?;
        self.count = session.number("SELECT last_value FROM \"cerrojo\".\"lock_token\"").await?;
        self.life = session.ask("SELECT life FROM \"cerrojo\".\"lock_life\"").await?;
        tokens.lines().map(|token| Ok(token.parse()?)).collect()
    }

    /// Another server that begins with this one's data.
    fn started(&self, timeline: u32) -> Self {
        Self { timeline, life: String::new(), ..self.clone() }
    }
}

/// The next server: restarted, started from older data, promoted without having heard of the others; or the same one.
fn next(dice: &mut Dice, now: &Life, copies: &[Life]) -> Life {
    let at = usize::try_from(dice.below(copies.len() as u64)).unwrap();
    let copy = &copies[at];
    match dice.below(4) {
        0 => now.started(now.timeline),
        1 if copy.timeline == now.timeline => copy.started(copy.timeline),
        2 if copy.timeline + 1 >= now.timeline => copy.started(copy.timeline + 1),
        _ => now.clone(),
    }
}

// Proves: rising-tokens
pub(crate) async fn tokens_rise_over_restarts_restores_and_promotions_in_any_order(
    _: Site,
) -> Outcome {
    let site = Site::on(Arc::new(start(&fast().clock_skew())?)).await?;
    let session = site.session().await?;
    let (mut dice, mut clock_ms, mut greatest) = (Dice(7), 0, 0);
    let mut now = Life { timeline: 1, count: 1, life: String::new() };
    let mut copies = vec![now.clone()];
    for round in 0..rounds(150, 5_000) {
        // No clock is behind the start of the life before.
        clock_ms += 2_000 + dice.below(100_000);
        let clock_ms = i64::try_from(clock_ms + dice.below(1_000))?;
        site.server.set_clock_nanos(clock_ms * 1_000_000)?;
        let mut old = now.clone();
        now = next(&mut dice, &old, &copies);
        let tokens = now.grant(&session, 1 + dice.below(40)).await?;
        let all = [greatest].into_iter().chain(tokens.iter().copied());
        assert!(all.is_sorted_by(|one, next| one < next), "{round}: {tokens:?} after {greatest}");
        // A busy server goes on: up to 100,000 grants until the clock is next set, a second later at least.
        let more = i64::try_from(dice.below(100_000))?;
        now.count += more;
        greatest = tokens.last().unwrap() + more;
        assert!(greatest < 1 << 53 || now.timeline > 490);
        if old.timeline < now.timeline {
            old.life.clear();
            let late = old.grant(&session, 40).await?;
            assert!(late.iter().all(|token| *token < tokens[0]), "{round}: {late:?}, {tokens:?}");
        }
        if dice.below(3) == 0 {
            copies.push(now.clone());
        }
    }
    assert!(now.timeline > 5, "too few promotions");
    Ok(())
}
