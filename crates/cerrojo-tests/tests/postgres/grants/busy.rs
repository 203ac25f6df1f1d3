//! Tokens of a store that grants many locks: they do not run out, and a restore repeats none.

use std::sync::Arc;

use cerrojo::backend::postgres::Postgres;
use cerrojo_tests::{LONG, Outcome};

use super::{
    released::{make, released},
    site::Site,
};
use crate::server::{OnServer, fast, start};

/// What the `init` of 0.1.0 (ddb1128) writes over the functions that begin a new life.
const RELEASED_LIFE: &str = include_str!("life_ddb1128.sql");
const HOUR_NANOS: i64 = 3_600_000_000_000;
/// At 50,000 a second.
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
    site.server.superuser_sql("SELECT pg_create_restore_point('here')")?;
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

/// Such a server may hold an older backup. Any other may have a standby that lacks the upgrade.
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

/// Its count is that of a late timeline, which the clock of this one would not reach for decades.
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
