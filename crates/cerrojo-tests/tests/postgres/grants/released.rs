//! A store that the first release has made, and its clients, which know its functions by name and arguments: beside new ones, before and after it is
//! brought up to date.

use cerrojo::{Break, ErrorKind, Locker, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, soon, ttl};
use tokio_util::sync::CancellationToken;

use super::{
    init::IN_TURN,
    session::{Ask, Session, acquire, break_now, release, renew},
    site::Site,
};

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
    assert_eq!(old.ask(&renew(&[HELD])).await?, "granted");
    let locks = site.locks().await?;
    assert_eq!(locks.try_acquire("held").await.unwrap_err().kind(), ErrorKind::Contended);
    let guard = locks.acquire("b").ttl(ttl(60_000)).wait(LONG).await?;
    assert_eq!(old.ask(&acquire(&[Ask { name: "b", ..CYCLED }])).await?, "held");
    assert_eq!(old.ask(&break_now("b")).await?, "held");
    assert_eq!(old.ask(&acquire(&[Ask { name: "b", ..CYCLED }])).await?, "granted");
    assert_eq!(old.ask(&release(&[Ask { name: "b", ..CYCLED }])).await?, "released");
    drop(guard);
    Ok(())
}

async fn cycle(old: Session, ends: CancellationToken) -> Outcome<usize> {
    let mut cycles = 0;
    while !ends.is_cancelled() {
        assert_eq!(old.until_not_busy(&acquire(&[CYCLED])).await?, "granted");
        assert_eq!(old.until_not_busy(&release(&[CYCLED])).await?, "released");
        cycles += 1;
    }
    Ok(cycles)
}

pub(crate) async fn a_store_of_the_first_release_is_brought_up_to_date_beside_its_clients(
    site: Site,
) -> Outcome {
    let site = released(&site)?;
    let old = site.client().await?;
    assert_eq!(old.ask(&acquire(&[HELD])).await?, "granted");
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
    assert_eq!(old.ask(&acquire(&[HELD])).await?, "granted");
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
        "BEGIN; {IN_TURN}; GRANT USAGE, CREATE ON SCHEMA cerrojo TO {owner}; SET LOCAL ROLE {owner}; {released}"
    ))?;
    for role in ["postgres", &owner] {
        // With this setting, psql gives each statement a savepoint.
        site.server.superuser_sql(&format!(
            "\\set ON_ERROR_ROLLBACK on\nBEGIN; {IN_TURN}; SET LOCAL ROLE {role}; {}",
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
        |step: String| site.server.superuser_sql(&format!("BEGIN; {IN_TURN}; {step}; {sql}"));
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
