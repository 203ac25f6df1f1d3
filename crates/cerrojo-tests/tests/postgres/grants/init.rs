//! `store init`: run by many at once, on tables in use, by hand, and on newer tables; and the rights that it gives to roles.

use cerrojo::{Break, ErrorKind, Locker, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, soon, ttl, until};
use tokio::task::JoinSet;
use tokio_postgres::NoTls;
use tokio_util::sync::CancellationToken;

use super::site::{Session, Site};
use crate::server::{Locks, ROLE};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cerrojo/src/backend/postgres/sql");
/// How often the tables are made again while they are in use.
const TIMES: usize = 20;

// Proves: safe-setup
pub(crate) async fn sixteen_at_once_make_one_store(site: Site) -> Outcome {
    let url = site.url_of("postgres");
    // Neither the schema nor the table is there.
    let builder = move || Postgres::builder(&url).schema(format!("s{}", site.table));
    let mut all = JoinSet::new();
    for _ in 0..16 {
        all.spawn(builder().init());
    }
    while let Some(made) = all.join_next().await {
        made??;
    }
    let locks = Locker::new(builder().connect().await?);
    Ok(locks.acquire("a").await?.release().await?)
}

// Proves: safe-setup
pub(crate) async fn init_while_locks_are_in_use_changes_nothing_and_interrupts_nobody(
    site: Site,
) -> Outcome {
    let (locks, others, observer) =
        (site.locks().await?, site.locks().await?, site.session().await?);
    let guard = locks.acquire("a").ttl(ttl(3_000)).await?;
    let waiter = tokio::spawn(async move { others.acquire("a").wait(LONG).await });
    until("a waiter", async || Ok(observer.waiting("a").await? == 1)).await?;
    let (before, ends) = (contents(&site).await?, CancellationToken::new());
    let traffic = tokio::spawn(cycle(site.locks().await?, ends.clone()));
    for _ in 0..TIMES {
        Postgres::builder(&site.url_of("postgres")).init().await?;
    }
    let renewals = guard.renewals();
    until("a renewal", async || Ok(guard.renewals() > renewals)).await?;
    assert_eq!(contents(&site).await?, before);
    ends.cancel();
    assert!(soon("the traffic", traffic).await??? > 0);
    guard.release().await?;
    Ok(soon("the waiter", waiter).await???.release().await?)
}

/// Any error fails the test.
async fn cycle(locks: Locks, ends: CancellationToken) -> cerrojo::Result<usize> {
    let mut cycles = 0;
    while !ends.is_cancelled() {
        locks.acquire("b").wait(LONG).await?.release().await?;
        cycles += 1;
    }
    Ok(cycles)
}

async fn contents(site: &Site) -> Outcome<String> {
    let look = "SELECT name, owner, token, granted_at, ttl_ms, waiting FROM \"cerrojo\".\"lock\" WHERE name = 'a';
        SELECT name, place, owner FROM \"cerrojo\".\"lock_waiter\"; SELECT * FROM \"cerrojo\".\"lock_store\"";
    site.session().await?.ask(look).await
}

// Proves: safe-setup
pub(crate) async fn a_newer_schema_is_refused_and_left_alone(site: Site) -> Outcome {
    let session = site.session().await?;
    session.ask("UPDATE \"cerrojo\".\"lock_store\" SET version = 7").await?;
    let before = definitions(&site).await?;
    let refusals = [
        Postgres::connect(&site.url()).await.map(drop),
        Postgres::builder(&site.url_of("postgres")).init().await,
    ];
    for refusal in refusals {
        let error = refusal.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
        assert!(error.to_string().contains("schema 7"), "{error}");
    }
    assert_eq!(session.ask("SELECT version FROM \"cerrojo\".\"lock_store\"").await?, "7");
    assert_eq!(definitions(&site).await?, before);
    Ok(())
}

/// Takes the advisory lock that `init` takes, because other tests grant rights on the same schema.
pub(crate) const INIT_LOCK: &str =
    "SELECT pg_advisory_xact_lock(hashtextextended('\"cerrojo\"', 0))";

// Proves: safe-setup
pub(crate) async fn the_files_applied_one_by_one_make_the_same_as_init(made: Site) -> Outcome {
    let by_hand = Site { table: format!("by_hand_{}", made.table), server: made.server.clone() };
    for file in stated_order()? {
        let text = std::fs::read_to_string(format!("{FOLDER}/{file}.sql"))?;
        let text = text.replace("\"lock", &format!("\"{}", by_hand.table));
        let text = text.replace("\"a_role\"", "client");
        by_hand.server.superuser_sql(&format!("BEGIN; {INIT_LOCK}; {text}; COMMIT"))?;
    }
    let definitions_made = definitions(&made).await?;
    assert_eq!(definitions(&by_hand).await?, definitions_made);
    // 1 type, 3 tables and their columns, and more than that.
    assert!(definitions_made.lines().count() > 100, "{definitions_made}");
    let locks = by_hand.locks().await?;
    Ok(locks.acquire("a").await?.release().await?)
}

/// The order of the SQL files, as the header of `tables.sql` states it.
fn stated_order() -> Outcome<Vec<String>> {
    let text = std::fs::read_to_string(format!("{FOLDER}/tables.sql"))?.replace("\n-- ", " ");
    let (_, behind) = text.split_once("own the store: ").ok_or("no order is stated")?;
    let (order, _) = behind.split_once("; then grant").ok_or("grant does not come last")?;
    Ok(order.split(", ").chain(["grant"]).map(str::to_owned).collect())
}

/// All that stands in the catalog of a table and what belongs to it, as if it were called `lock`.
async fn definitions(site: &Site) -> Outcome<String> {
    let table = &site.table;
    let look = format!(
        "SELECT c.relname, c.relkind, c.reloptions, c.relacl, a.attname, a.atttypid::regtype, a.attnotnull,
             pg_get_expr(d.adbin, d.adrelid), col.collname
         FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
             LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
             LEFT JOIN pg_collation col ON col.oid = a.attcollation
         WHERE c.relnamespace = 'cerrojo'::regnamespace AND c.relname LIKE '{table}%' ORDER BY c.relname, a.attnum;
         SELECT s.seqtypid::regtype, s.seqmax, s.seqcache, s.seqcycle FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid
         WHERE c.relname LIKE '{table}%';
         SELECT n.conname, pg_get_constraintdef(n.oid) FROM pg_constraint n JOIN pg_class c ON c.oid = n.conrelid
         WHERE c.relname LIKE '{table}%' ORDER BY 1;
         SELECT pg_get_functiondef(p.oid), p.proacl FROM pg_proc p
         WHERE p.pronamespace = 'cerrojo'::regnamespace AND p.proname LIKE '{table}\\_%'
         ORDER BY p.proname"
    );
    Ok(site.session().await?.ask(&look).await?.replace(table, "lock"))
}

/// The role's `init` succeeds until the store needs a change that only its owner can make.
pub(crate) async fn a_role_that_may_only_use_a_store_is_told_that_it_is_up_to_date(
    site: Site,
) -> Outcome {
    Postgres::builder(&site.url()).init().await?;
    let older = "CREATE OR REPLACE FUNCTION \"cerrojo\".\"lock_wal\"() RETURNS text LANGUAGE sql
        AS $$ SELECT left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) $$";
    site.session().await?.ask(&older.replace("SELECT left", "SELECT  left")).await?;
    let error = Postgres::builder(&site.url()).init().await.unwrap_err();
    check_error(&error, &[ErrorKind::Invalid], &["owns the schema"])?;
    Postgres::builder(&site.url_of("postgres")).init().await?;
    Ok(Postgres::builder(&site.url()).init().await?)
}

/// A database of its own with these properties, and a role that may make things there.
async fn database(site: &Site, properties: &str) -> Outcome<(String, Session)> {
    let (name, owner) = (format!("of_{}", site.table), site.new_role()?);
    let session = site.session().await?;
    session.ask(&format!("CREATE DATABASE {name} OWNER {owner} {properties}")).await?;
    let session = Session::open(&site.server.url("postgres", &name), &site.table).await?;
    Ok((format!("{}?sslmode=disable", site.server.url(&owner, &name)), session))
}

pub(crate) async fn a_database_that_is_not_utf8_is_refused_before_anything_is_made(
    site: Site,
) -> Outcome {
    let properties = "ENCODING 'SQL_ASCII' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'";
    let (url, session) = database(&site, properties).await?;
    let error = Postgres::builder(&url).init().await.unwrap_err();
    check_error(&error, &[ErrorKind::Invalid], &["SQL_ASCII", "need UTF8", "CREATE DATABASE"])?;
    let made = "SELECT count(*) FROM pg_namespace WHERE nspname = 'cerrojo'";
    assert_eq!(session.number(made).await?, 0);
    Ok(())
}

pub(crate) async fn a_function_of_the_server_that_is_not_for_all_is_named_with_its_grant(
    site: Site,
) -> Outcome {
    let (url, session) = database(&site, "").await?;
    session.ask("REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC").await?;
    let error = Postgres::builder(&url).init().await.unwrap_err();
    let grant = "GRANT EXECUTE ON FUNCTION pg_catalog.pg_control_system TO";
    check_error(&error, &[ErrorKind::Invalid], &[grant, "a superuser"])?;
    assert!(!error.to_string().contains("CREATE on the database"), "{error}");
    session.ask(&format!("{grant} PUBLIC")).await?;
    Ok(Postgres::builder(&url).init().await?)
}

pub(crate) async fn stores_whose_tables_would_be_called_the_same_are_refused(
    site: Site,
) -> Outcome {
    let builder = |table: &str| Postgres::builder(&site.url_of("postgres")).table(table);
    let (first, later) = (format!("{}_turn", site.table), format!("x{}", site.table));
    builder(&format!("{later}_life")).init().await?;
    for table in [first, later] {
        let error = builder(&table).init().await.unwrap_err();
        check_error(&error, &[ErrorKind::Invalid], &["a schema of its own"])?;
        builder(&table).schema(format!("s_{table}")).init().await?;
    }
    Ok(())
}

/// Each name is fine in a schema of its own, so none can be refused by its spelling.
pub(crate) async fn a_table_whose_name_is_taken_is_refused_with_the_reason(site: Site) -> Outcome {
    let builder = |table: &str| Postgres::builder(&site.url_of("postgres")).table(table);
    let (table, session) = (&site.table, site.session().await?);
    session.ask(&format!("CREATE TABLE cerrojo.users_{table} (id int)")).await?;
    session.ask(&format!("CREATE TABLE cerrojo.other_{table}_waiter (id int)")).await?;
    let taken = ["_pkey", "_waiter_pkey", "_next"].map(|suffix| format!("{table}{suffix}"));
    for table in taken.into_iter().chain([format!("users_{table}"), format!("other_{table}")]) {
        let error = builder(&table).init().await.unwrap_err();
        check_error(&error, &[ErrorKind::Invalid], &["a schema of its own"])?;
    }
    builder(&format!("{table}_pkey")).schema(format!("s_{table}")).init().await?;
    // PostgreSQL gives the array of each type this name, and another one when the name is wanted.
    let like_an_array = Site { table: format!("_{table}"), server: site.server.clone() };
    builder(&like_an_array.table).grant_to(ROLE).init().await?;
    let (locks, others) = (like_an_array.locks().await?, site.locks().await?);
    let _both = (locks.try_acquire("a").await?, others.try_acquire("a").await?);
    Ok(())
}

/// Those of the functions that users call.
const CALLED: [&str; 28] = [
    "about",
    "acquire",
    "acquire_one",
    "blockers",
    "break",
    "describe",
    "dismiss",
    "give_back",
    "give_back_one",
    "guard",
    "guard_share",
    "holder",
    "holders",
    "job_names",
    "job_read",
    "job_swap",
    "leases",
    "listing",
    "prune",
    "queue",
    "release",
    "renew",
    "renew_one",
    "reserve",
    "revoke",
    "sharing",
    "take_away",
    "waiters",
];

// Proves: safe-setup
pub(crate) async fn a_role_that_init_names_can_do_all_that_locks_can(site: Site) -> Outcome {
    let (store, locks) = (site.store().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(6_000)).await?;
    until("a renewal", async || Ok(guard.renewals() > 0)).await?;
    let (mut client, connection) = tokio_postgres::connect(&site.driver_url(), NoTls).await?;
    tokio::spawn(connection);
    store.transaction(&guard, &mut client).await?.commit().await?;
    let others = site.locks().await?;
    let waiter = tokio::spawn(async move { others.acquire("a").wait(LONG).await });
    let observer = site.session().await?;
    until("a waiter", async || Ok(observer.waiting("a").await? == 1)).await?;
    assert_eq!(locks.list(None, 10).await?.len(), 1);
    guard.release().await?;
    let guard = waiter.await??;
    assert!(locks.break_lock(guard.name(), Break::Now).await?.is_some());
    assert!(locks.holder(guard.name()).await?.is_none());
    drop(guard);
    Ok(locks.prune().await.map(drop)?)
}

// Proves: safe-setup
pub(crate) async fn a_role_that_init_names_can_touch_nothing_but_by_what_users_call(
    site: Site,
) -> Outcome {
    assert_eq!(callable(&site, ROLE).await?, CALLED);
    let session = site.client().await?;
    let owned = "FROM pg_class WHERE relnamespace = 'cerrojo'::regnamespace AND relname LIKE";
    let relations = format!("{owned} '{}%'", site.table);
    let any = "SELECT count(*) FILTER (WHERE has_table_privilege(oid,
        'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')), count(*)";
    let tables = session.ask(&format!("{any} {relations} AND relkind = 'r'")).await?;
    assert_eq!(tables, "0|7");
    let any = "SELECT count(*) FILTER (WHERE has_sequence_privilege(oid, 'USAGE, SELECT, UPDATE')), count(*)";
    assert_eq!(session.ask(&format!("{any} {relations} AND relkind = 'S'")).await?, "0|1");
    assert_eq!(session.ask("SELECT has_schema_privilege('cerrojo', 'CREATE')").await?, "f");
    for refused in [
        "UPDATE \"cerrojo\".\"lock\" SET token = 0",
        "SELECT nextval('\"cerrojo\".\"lock_token\"')",
        "SELECT \"cerrojo\".\"lock_hand_over\"('a')",
    ] {
        let said = session.ask(refused).await.unwrap_err();
        assert!(said.message().is_some_and(|said| said.contains("42501")), "{refused}");
    }
    Ok(())
}

/// Which of the store's functions a role may call.
async fn callable(site: &super::site::Site, role: &str) -> Outcome<Vec<String>> {
    let look = format!(
        "SELECT replace(proname, '{table}_', '') FROM pg_proc
         WHERE pronamespace = 'cerrojo'::regnamespace AND proname LIKE '{table}\\_%'
             AND has_function_privilege('{role}', oid, 'EXECUTE') ORDER BY 1",
        table = site.table
    );
    Ok(site.session().await?.ask(&look).await?.lines().map(str::to_owned).collect())
}

// Proves: safe-setup
pub(crate) async fn a_role_that_init_does_not_name_is_told_what_to_do(site: Site) -> Outcome {
    let role = site.new_role()?;
    assert!(callable(&site, &role).await?.is_empty());
    let error = Postgres::connect(&site.url_of(&role)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    assert!(error.to_string().contains("cerrojo store init --grant"), "{error}");
    let error = Postgres::builder(&site.url_of(&role)).schema("another").init().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    // A role of its own needs no more than CREATE on the database.
    site.server.superuser_sql(&format!("GRANT CREATE ON DATABASE app TO {role}"))?;
    let own = || Postgres::builder(&site.url_of(&role)).schema(&site.table);
    own().init().await?;
    Ok(own().connect().await.map(drop)?)
}
