//! A store of format 1 and its clients, beside current clients, before and after the upgrade. Format 1 has no shares, so the
//! tests of how shares are stored are here too.

use cerrojo::{Break, ErrorKind, FencedGuard, Locker, Share, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, kind, soon, ttl, until};
use tokio_util::sync::CancellationToken;

use super::{
    init::INIT_LOCK,
    site::{Ask, Form::Batch, Session, Site, break_now, prune},
};
use crate::server::Locks;

/// What `store init --print --grant client` of the first release says.
const RELEASED: &str = include_str!("released.sql");
const HELD: Ask = Ask { name: "held", owner: 1, ttl_ms: 60_000, waits: false };
const CYCLED: Ask = Ask { name: "cycled", owner: 2, ..HELD };

/// A store beside that of the test.
pub(crate) fn released(site: &Site) -> Outcome<Site> {
    let there = Site { table: format!("old_{}", site.table), server: site.server.clone() };
    make(&there)?;
    Ok(there)
}

pub(crate) fn make(site: &Site) -> Outcome {
    let text = RELEASED.replace("\"lock", &format!("\"{}", site.table));
    site.server.superuser_sql(&text)?;
    Ok(())
}

/// All that a client does, by the one that is tested.
async fn all_works(site: &Site) -> Outcome<u64> {
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(60_000)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    others.renew(&name, owner, ttl(60_000)).await?;
    let waiter = tokio::spawn(async move { others.acquire("a").wait(LONG).await });
    guard.release().await?;
    let guard = soon("a waiter", waiter).await???;
    let broken = locks.break_lock(&name, Break::Now).await?.ok_or("nobody had it")?;
    assert_eq!(broken.token, Some(guard.token().get()));
    drop(guard);
    let guard = locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await?;
    let (owner, token) = (guard.owner(), guard.token().get());
    guard.detach().await?;
    locks.release(&name, owner).await?;
    assert_eq!(locks.release(&name, owner).await.unwrap_err().kind(), ErrorKind::Lost);
    Ok(token)
}

/// Old clients exclude new ones, and keep what they have.
async fn exclude_each_other(site: &Site, old: &Session) -> Outcome {
    assert_eq!(old.ask(&Batch.renew(&[HELD])).await?, "granted");
    let locks = site.locks().await?;
    assert_eq!(locks.try_acquire("held").await.unwrap_err().kind(), ErrorKind::Contended);
    let guard = locks.acquire("b").ttl(ttl(60_000)).wait(LONG).await?;
    assert_eq!(old.ask(&Batch.acquire(&[Ask { name: "b", ..CYCLED }])).await?, "held");
    assert_eq!(old.ask(&break_now("b")).await?, "held");
    assert_eq!(old.ask(&Batch.acquire(&[Ask { name: "b", ..CYCLED }])).await?, "granted");
    assert_eq!(old.ask(&Batch.release(&[Ask { name: "b", ..CYCLED }])).await?, "released");
    drop(guard);
    Ok(())
}

async fn cycle(old: Session, ends: CancellationToken) -> Outcome<usize> {
    let mut cycles = 0;
    while !ends.is_cancelled() {
        assert_eq!(old.until_not_busy(&Batch.acquire(&[CYCLED])).await?, "granted");
        assert_eq!(old.until_not_busy(&Batch.release(&[CYCLED])).await?, "released");
        cycles += 1;
    }
    Ok(cycles)
}

pub(crate) async fn a_store_of_the_first_release_is_brought_up_to_date_beside_its_clients(
    site: Site,
) -> Outcome {
    let site = released(&site)?;
    let old = site.client().await?;
    assert_eq!(old.ask(&Batch.acquire(&[HELD])).await?, "granted");
    let before = all_works(&site).await?;
    exclude_each_other(&site, &old).await?;
    let locks = site.locks().await?;
    check_error(&locks.waiters("held").await.unwrap_err(), &[ErrorKind::Invalid], &["store init"])?;
    let ends = CancellationToken::new();
    let traffic = tokio::spawn(cycle(site.client().await?, ends.clone()));
    Postgres::builder(&site.url_of("postgres")).init().await?;
    ends.cancel();
    assert!(soon("the traffic", traffic).await??? > 0);
    // Its role was given nothing anew.
    assert_eq!(locks.waiters("held").await?, []);
    let after = all_works(&site).await?;
    assert!(after > before + 1_000_000 && after < 1 << 53, "{after} after {before}");
    exclude_each_other(&site, &old).await
}

pub(crate) async fn a_store_of_the_first_release_is_brought_up_to_date_while_a_dump_is_made(
    site: Site,
) -> Outcome {
    let site = released(&site)?;
    let dump = site.session().await?;
    for table in ["lock", "lock_waiter", "lock_store"] {
        let read = format!("BEGIN; LOCK TABLE \"cerrojo\".\"{table}\" IN ACCESS SHARE MODE");
        dump.ask(&read).await?;
    }
    Postgres::builder(&site.url_of("postgres")).init().await?;
    all_works(&site).await?;
    dump.ask("COMMIT").await?;
    Ok(())
}

/// As programs do that make their tables at each start.
pub(crate) async fn an_init_of_the_first_release_over_a_newer_one_interrupts_nobody(
    site: Site,
) -> Outcome {
    let (locks, old) = (site.locks().await?, site.client().await?);
    assert_eq!(old.ask(&Batch.acquire(&[HELD])).await?, "granted");
    let guard = locks.acquire("kept").ttl(ttl(3_000)).await?;
    make(&site)?;
    let before = all_works(&site).await?;
    exclude_each_other(&site, &old).await?;
    Locker::new(site.store().await?).renew(guard.name(), guard.owner(), ttl(60_000)).await?;
    guard.release().await?;
    Postgres::builder(&site.url_of("postgres")).init().await?;
    assert!(all_works(&site).await? > before);
    exclude_each_other(&site, &old).await
}

pub(crate) async fn an_administrator_brings_the_store_of_another_role_up_to_date(
    site: Site,
) -> Outcome {
    let (owner, site) = (site.new_role()?, Site { table: format!("old_{}", site.table), ..site });
    let released = RELEASED.replace("\"lock", &format!("\"{}", site.table));
    site.server.superuser_sql(&format!(
        "BEGIN; {INIT_LOCK}; GRANT USAGE, CREATE ON SCHEMA cerrojo TO {owner}; SET LOCAL ROLE {owner}; {released}"
    ))?;
    for role in ["postgres", &owner] {
        // With this setting, psql gives each statement a savepoint.
        site.server.superuser_sql(&format!(
            "\\set ON_ERROR_ROLLBACK on\nBEGIN; {INIT_LOCK}; SET LOCAL ROLE {role}; {}",
            Postgres::builder(&site.url()).init_sql()?
        ))?;
        all_works(&site).await?;
    }
    Ok(())
}

pub(crate) async fn an_init_gives_nothing_to_a_role_that_has_got_only_a_table(
    site: Site,
) -> Outcome {
    let (table, role) = (&site.table, site.new_role()?);
    site.server.superuser_sql(&format!("ALTER TABLE cerrojo.{table} OWNER TO {role}"))?;
    site.grant_to(&role)?;
    all_works(&site).await.map(drop)
}

pub(crate) async fn an_init_takes_a_table_of_a_third_role_only_if_the_owner_lacks_a_right(
    site: Site,
) -> Outcome {
    let (owner, table) = (site.new_role()?, format!("own_{}", site.table));
    let site = Site { table, ..site };
    let (third, shares) = (site.new_role()?, format!("cerrojo.{}_share", site.table));
    let sql = Postgres::builder(&site.url()).init_sql()?;
    let init_after =
        |step: String| site.server.superuser_sql(&format!("BEGIN; {INIT_LOCK}; {step}; {sql}"));
    init_after(format!(
        "GRANT USAGE, CREATE ON SCHEMA cerrojo TO {owner}; SET LOCAL ROLE {owner}"
    ))?;
    for right in ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"] {
        init_after(format!(
            "ALTER TABLE {shares} OWNER TO {third}; GRANT ALL ON {shares} TO {owner}; REVOKE {right} ON {shares} FROM {owner}"
        ))?;
        let look =
            format!("SELECT relowner::regrole FROM pg_class WHERE oid = '{shares}'::regclass");
        let wanted = if right == "TRUNCATE" { &third } else { &owner };
        assert_eq!(site.session().await?.ask(&look).await?, *wanted, "without {right}");
    }
    Ok(())
}

const OLD: Ask = Ask { name: "a", owner: 1, ttl_ms: 60_000, waits: false };
const SHARES: &str = "SELECT count(*) FROM \"cerrojo\".\"lock_share\"";

async fn reader(locks: &Locks) -> cerrojo::Result<FencedGuard> {
    locks.acquire("a").shared().ttl(ttl(60_000)).wait(LONG).await
}

async fn renewed(locks: &Locks, guard: &FencedGuard) -> Option<ErrorKind> {
    kind(locks.renew(guard.name(), guard.owner(), ttl(60_000)).await)
}

pub(crate) async fn older_tables_refuse_shares_until_init_has_run(site: Site) -> Outcome {
    let site = released(&site)?;
    let locks = site.locks().await?;
    let writer = locks.acquire("a").ttl(ttl(60_000)).await?;
    let refusals = [
        locks.try_acquire("b").shared().await.map(drop),
        locks.acquire("b").permits(1, 2).await.map(drop),
        locks.downgrade(writer.name(), writer.owner()).await,
    ];
    for refusal in refusals {
        check_error(&refusal.unwrap_err(), &[ErrorKind::Invalid], &["cerrojo store init"])?;
    }
    assert_eq!(locks.holders("a").await?.len(), 1);
    // The role gets nothing anew, and the client keeps its connections.
    Postgres::builder(&site.url_of("postgres")).init().await?;
    let others = site.locks().await?;
    others.downgrade(writer.name(), writer.owner()).await?;
    assert_eq!(renewed(&locks, &writer).await, None);
    let _reader = reader(&others).await?;
    let shares: Vec<_> = locks.holders("a").await?.iter().map(|holder| holder.share).collect();
    assert_eq!(shares, [Share::Shared; 2]);
    Ok(writer.release().await?)
}

pub(crate) async fn a_store_that_is_open_to_all_stays_so_over_an_upgrade(site: Site) -> Outcome {
    let site = released(&site)?;
    let role = site.new_role()?;
    let opening = "GRANT USAGE ON SCHEMA cerrojo TO ROLE; GRANT EXECUTE ON FUNCTION ".to_owned()
        + &["about", "acquire", "renew", "release", "break", "guard", "holders", "holder", "prune"]
            .map(|function| format!("\"cerrojo\".\"lock_{function}\""))
            .join(", ");
    // As `init` does it: other tests grant rights on the same schema.
    let opening =
        format!("{}; {} TO PUBLIC", super::init::INIT_LOCK, opening.replace("ROLE", &role));
    site.session().await?.ask(&opening).await?;
    Postgres::builder(&site.url_of("postgres")).init().await?;
    let locks = cerrojo::Locker::new(Postgres::connect(&site.url_of(&role)).await?);
    reader(&locks).await?.release().await?;
    let inner = format!(
        "SELECT has_function_privilege('{role}', '\"cerrojo\".\"lock_admit\"'::regproc::oid, 'EXECUTE')"
    );
    assert_eq!(site.session().await?.ask(&inner).await?, "f");
    Ok(())
}

/// An old client waits behind readers, hands over to a reader, and breaks readers.
async fn beside_an_old_client(site: &Site, old: &Session, first: FencedGuard) -> Outcome {
    let locks = site.locks().await?;
    let second = reader(&locks).await?;
    assert_eq!(old.ask(&prune()).await?, "0");
    assert_eq!(old.number("SELECT count(*) FROM \"cerrojo\".\"lock_holders\"('', 9)").await?, 1);
    let as_its_own = format!(
        "SELECT outcomes FROM \"cerrojo\".\"lock_renew\"('{{a}}', '{{{}}}', '{{60000}}', 0)",
        first.owner().to_hex()
    );
    assert_eq!(old.ask(&as_its_own).await?, "{gone}");
    assert_eq!(renewed(&locks, &first).await, None);
    first.release().await?;
    assert_eq!(old.until_not_busy(&Batch.acquire(&[Ask { waits: true, ..OLD }])).await?, "held");
    second.release().await?;
    assert_eq!(old.until_not_busy(&Batch.acquire(&[OLD])).await?, "granted");
    let others = locks.clone();
    let waiter = tokio::spawn(async move { reader(&others).await });
    until("a waiter", async || Ok(locks.waiters("a").await?.len() == 1)).await?;
    assert_eq!(old.until_not_busy(&Batch.release(&[OLD])).await?, "released");
    let third = soon("the reader", waiter).await???;
    assert_eq!(old.until_not_busy(&Batch.acquire(&[OLD])).await?, "held");
    third.release().await?;
    let (broken, at_expiry) = (reader(&locks).await?, break_now("a").replace("true", "false"));
    assert_eq!(old.until_not_busy(&at_expiry).await?, "held");
    let later = reader(&locks).await?;
    assert_eq!(renewed(&locks, &broken).await, Some(ErrorKind::Lost));
    assert_eq!(renewed(&locks, &later).await, None);
    assert_eq!(old.until_not_busy(&break_now("a")).await?, "held");
    assert_eq!(old.until_not_busy(&Batch.acquire(&[OLD])).await?, "granted");
    assert_eq!(renewed(&locks, &later).await, Some(ErrorKind::Lost));
    assert_eq!(locks.holders("a").await?.len(), 1);
    Ok(())
}

// Proves: one-holder
pub(crate) async fn an_old_client_sees_readers_as_one_holder(site: Site) -> Outcome {
    let first = reader(&site.locks().await?).await?;
    beside_an_old_client(&site, &site.client().await?, first).await
}

// Proves: one-holder
pub(crate) async fn readers_outlast_an_init_of_the_first_release(site: Site) -> Outcome {
    let first = reader(&site.locks().await?).await?;
    make(&site)?;
    beside_an_old_client(&site, &site.client().await?, first).await
}

// Proves: one-holder
pub(crate) async fn each_share_has_its_own_ttl_again_after_a_promotion(site: Site) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    for ttl_ms in [60_000, 600_000] {
        locks.acquire("a").permits(1, 2).ttl(ttl(ttl_ms)).await?.detach().await?;
    }
    // Another timeline, on a machine by whose clock the shorter share has just ended.
    let earlier = "SET expires_at = expires_at - interval '60 s'";
    let promoted = format!(
        "UPDATE \"cerrojo\".\"lock\" {earlier}; UPDATE \"cerrojo\".\"lock_share\" {earlier};
         UPDATE \"cerrojo\".\"lock_life\" SET life = '00000000 0'"
    );
    session.ask(&promoted).await?;
    assert_eq!(session.until_not_busy(&Batch.acquire(&[OLD])).await?, "held");
    assert_eq!(kind(locks.try_acquire("a").permits(1, 2).await), Some(ErrorKind::Contended));
    let holders = locks.holders("a").await?;
    let left: Vec<_> = holders.iter().filter_map(|holder| holder.ends_in).collect();
    assert!(matches!(left[..], [short, long] if short.as_secs() <= 60 && long.as_secs() > 540));
    Ok(())
}

// Proves: clean-up
pub(crate) async fn pruning_removes_the_shares_of_groups_that_are_over(site: Site) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    for name in ["a", "expired", "live", "without_row"] {
        locks.acquire(name).permits(1, 2).ttl(ttl(60_000)).await?.detach().await?;
    }
    let ending =
        "UPDATE \"cerrojo\".\"lock\" SET expires_at = now() WHERE name IN ('a', 'expired');
        DELETE FROM \"cerrojo\".\"lock\" WHERE name = 'without_row'";
    session.ask(ending).await?;
    assert_eq!(session.ask(&Batch.acquire(&[OLD])).await?, "granted");
    assert_eq!(session.number(SHARES).await?, 4);
    locks.prune().await?;
    assert_eq!(session.ask("SELECT name FROM \"cerrojo\".\"lock_share\"").await?, "live");
    Ok(())
}

pub(crate) async fn a_late_break_spares_shares_that_were_renewed_or_granted_since(
    site: Site,
) -> Outcome {
    let (locks, session) = (site.locks().await?, site.client().await?);
    let (idle, active) = (reader(&locks).await?, reader(&locks).await?);
    let seen = "SELECT format('%L, %L', array_agg(token), array_agg(ends_us))
        FROM \"cerrojo\".\"lock_leases\"('a', 9)";
    let seen = session.ask(seen).await?;
    assert_eq!(renewed(&locks, &active).await, None);
    let _later = reader(&locks).await?;
    let late = format!("SELECT \"cerrojo\".\"lock_revoke\"('a', true, {seen})");
    assert_eq!(session.ask(&late).await?, format!("{{{}}}", idle.token().get()));
    assert_eq!(locks.holders("a").await?.len(), 2);
    Ok(())
}
