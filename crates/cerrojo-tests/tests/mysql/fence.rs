//! The fence table, beyond the public suite that the program `fences` runs on it, and both fences through sqlx.

use cerrojo::{
    LockName, StoreId,
    fence::{
        PresentedGrant,
        mysql::{FenceTable, TableError},
    },
};
use cerrojo_tests::{Outcome, eventually, ttl};
use libtest_mimic::Trial;
use mysql_async::{Conn, TxOpts, prelude::Queryable};

use crate::site::{BOTH, JOB, LASTING_MS, Site, USUAL, on, url_of};

#[allow(dead_code, reason = "its `main` is not called")]
#[path = "../../examples/sqlx_mysql.rs"]
mod example;

const STORE: &str = "0a1b2c3d4e5f60718293a4b5c6d7e8f9";

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = on!(
        BOTH,
        a_fence_compares_whole_tokens_and_keeps_resources_apart,
        a_fence_is_bound_adopts_and_is_lowered,
        a_newer_holder_waits_for_the_open_transaction_and_sees_its_work,
    );
    tests.extend(on!(
        USUAL,
        the_statements_mean_the_same_in_any_character_set,
        sqlx_sends_the_guard_and_the_fence
    ));
    tests
}

fn grant(token: u64) -> PresentedGrant {
    PresentedGrant::parse(&token.to_string(), STORE).unwrap()
}

/// The application gets only the rights that `init` grants.
async fn fence_in(site: &Site) -> Outcome<FenceTable> {
    let mut admin =
        Conn::new(site.options_at(site.server.port()).user(Some("root")).pass(None::<&str>))
            .await?;
    let mode: Option<String> = admin.query_first("SELECT @@sql_mode").await?;
    FenceTable::default().init(&mut admin, &[&site.database]).await?;
    assert_eq!(admin.query_first("SELECT @@sql_mode").await?, mode);
    Ok(FenceTable::default())
}

/// One transaction on a new connection.
async fn pass(
    site: &Site,
    grant: PresentedGrant,
    lock: Option<&str>,
    resource: &str,
) -> Outcome<Result<(), TableError>> {
    let (fence, mut connection) = (FenceTable::default(), site.connection().await?);
    let (lock, mut transaction) = (
        lock.map(str::parse::<LockName>).transpose()?,
        connection.start_transaction(TxOpts::default()).await?,
    );
    let under = lock.iter().fold(fence.under(grant), |under, lock| under.of_lock(lock));
    let answer = match grant.token.is_reader() {
        true => under.admit_read(&mut transaction, resource).await,
        false => under.admit(&mut transaction, resource).await,
    };
    transaction.commit().await?;
    Ok(answer)
}

// Proves: fence
async fn a_fence_compares_whole_tokens_and_keeps_resources_apart(site: Site) -> Outcome {
    let error = pass(&site, grant(1), None, "e").await?.unwrap_err().to_string();
    assert!(error.contains("FenceTable::init"), "{error}");
    fence_in(&site).await?;
    // As floating-point numbers, these tokens would be equal.
    let great = (1 << 62) + 20;
    for (token, resource) in
        (0..).map(|less| great - less).zip(["e", "E", "é", "e ", "'\\?", &"x".repeat(1_024)])
    {
        pass(&site, grant(token), None, resource).await??;
        pass(&site, grant(token), None, resource).await??;
        let refused = pass(&site, grant(token - 1), None, resource).await?;
        assert!(
            matches!(refused, Err(TableError::Stale(stale)) if stale.highest == token),
            "{refused:?}"
        );
    }
    for resource in ["", &"x".repeat(1_025)] {
        let error = pass(&site, grant(1), None, resource).await?.unwrap_err().to_string();
        assert!(error.contains("1 to 1024 bytes"), "{error}");
    }
    for (token, is_reader, is_admitted) in
        [(5, false, true), (9, true, true), (7, true, true), (4, true, false), (8, false, false)]
    {
        let grant = if is_reader { grant(token).as_reader() } else { grant(token) };
        assert_eq!(pass(&site, grant, None, "read").await?.is_ok(), is_admitted, "{token}");
    }
    Ok(())
}

// Proves: store-id
async fn a_fence_is_bound_adopts_and_is_lowered(site: Site) -> Outcome {
    let (fence, mut connection) = (fence_in(&site).await?, site.connection().await?);
    connection.query_drop("SET autocommit = 1").await?;
    pass(&site, grant(9), Some("é"), "r").await??;
    for lock in [None, Some("e")] {
        assert!(matches!(pass(&site, grant(10), lock, "r").await?, Err(TableError::OtherLock(_))));
    }
    let new = PresentedGrant { store: StoreId::random(), ..grant(1) };
    assert!(matches!(pass(&site, new, Some("é"), "r").await?, Err(TableError::OtherStore { .. })));
    fence.adopt(&mut connection, grant(1).store, "r").await?;
    assert!(matches!(pass(&site, grant(8), Some("é"), "r").await?, Err(TableError::Stale(_))));
    assert_eq!(
        [fence.lower(&mut connection, "r").await?, fence.lower(&mut connection, "none").await?],
        [true, false]
    );
    pass(&site, grant(8), None, "r").await??;
    fence.adopt(&mut connection, new.store, "r").await?;
    Ok(pass(&site, new, None, "r").await??)
}

// Proves: fence
async fn a_newer_holder_waits_for_the_open_transaction_and_sees_its_work(site: Site) -> Outcome {
    let (fence, mut older, newer) =
        (fence_in(&site).await?, site.connection().await?, site.connection().await?);
    let mut open = older.start_transaction(TxOpts::default()).await?;
    fence.under(grant(33)).admit(&mut open, "r").await?;
    pass(&site, grant(1), None, "a neighbour").await??;
    let read = async |mut connection: Conn| {
        let mut transaction = connection.start_transaction(TxOpts::default()).await?;
        match fence.under(grant(34)).admit(&mut transaction, "r").await {
            // With `innodb_snapshot_isolation`, the wait makes the snapshot too old.
            Err(TableError::Busy { .. }) => return Ok(None),
            admitted => admitted?,
        }
        Outcome::Ok(
            transaction.query_first::<u64, _>("SELECT number FROM counter WHERE id = 1").await?,
        )
    };
    let write = async {
        let waits = "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'INSERT INTO %'";
        eventually("the newer one waits", || Ok(site.sql(waits)? == "1")).await?;
        open.query_drop("UPDATE counter SET number = 33 WHERE id = 1").await?;
        Ok(open.commit().await?)
    };
    let seen = match tokio::try_join!(read(newer), write)? {
        (None, ()) => read(site.connection().await?).await?,
        (seen, ()) => seen,
    };
    assert_eq!(seen, Some(33));
    Ok(())
}

/// A client in Latin-1 sends other bytes for the same name.
async fn the_statements_mean_the_same_in_any_character_set(site: Site) -> Outcome {
    let (fence, store, mut connection) =
        (fence_in(&site).await?, site.direct().await?, site.connection().await?);
    let guard = cerrojo::Locker::new(store.clone()).acquire("é").ttl(ttl(LASTING_MS)).await?;
    pass(&site, grant(9), None, "é").await??;
    connection.query_drop("SET NAMES latin1").await?;
    let (statement, latin) = (store.guard_statement(&guard)?, vec![0xe9_u8]);
    let [_, token, store, share] = statement.parameters();
    connection.exec_drop(statement.sql(), (&latin, token, store, share)).await?;
    statement.check(connection.affected_rows())?;
    let [lock, check] = fence.admit_statements();
    for (token, admitted) in [(8, 0), (9, 1)] {
        connection.exec_drop(&lock, (&latin, STORE)).await?;
        connection.exec_drop(&check, (&latin, STORE, token, None::<&str>)).await?;
        assert_eq!(connection.affected_rows(), admitted);
    }
    Ok(())
}

// Proves: guarded-write, fence
async fn sqlx_sends_the_guard_and_the_fence(site: Site) -> Outcome {
    let said = |error: Box<dyn std::error::Error + Send + Sync>| error.to_string();
    // sqlx can log in without TLS only with its feature `mysql-rsa`, or without a password.
    let url = url_of(&site.database, site.server.port())
        .replace(&format!("{}:secret", site.database), "root");
    example::visit(&url).await.map_err(said)?;
    assert_eq!(site.sql("SELECT COUNT(*) FROM example_visit")?, "2");
    let (store, pool) = (site.direct().await?, sqlx::MySqlPool::connect(&url).await?);
    let locks = cerrojo::Locker::new(store.clone());
    let old = locks.acquire(JOB).ttl(ttl(LASTING_MS)).await?;
    site.locker().await?.break_lock(&JOB.parse()?, cerrojo::Break::Now).await?;
    let new = site.locker().await?.acquire(JOB).await?;
    example::fenced(&new, "r", &pool).await.map_err(said)?.commit().await?;
    assert!(said(example::fenced(&old, "r", &pool).await.unwrap_err()).contains("refused"));
    assert!(said(example::guarded(&store, &old, &pool).await.unwrap_err()).contains("not held"));
    Ok(())
}
