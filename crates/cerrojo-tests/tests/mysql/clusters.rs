//! Failover to a replica, and Galera: what each keeps, and what it can break.

use cerrojo::{
    ErrorKind, LeaseState, Locker,
    backend::mysql::MySql,
    fence::mysql::{FenceTable, TableError},
    spi::{Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{GaleraCluster, MySqlServer};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, granted, is_lost, kind, let_go, ttl, until,
};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use mysql_async::{Conn, OptsBuilder, TxOpts, prelude::Queryable};
use tokio::task::block_in_place;

use crate::site::{JOB, LASTING_MS, Site, alone, is_refused, lasting, new_store, open, url_of};

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = alone!(
        MySqlServer::PROGRAMS,
        a_switchover_keeps_the_holder,
        a_failover_to_a_lagging_replica_makes_two_holders_that_a_fence_separates,
        an_old_primary_that_takes_writes_grants_the_same_lock,
    );
    tests.extend(alone!(
        GaleraCluster::PROGRAMS,
        galera_excludes_and_guards_with_a_writer_on_each_node,
        galera_goes_on_without_one_node_and_grants_nothing_without_two,
        a_client_leaves_a_galera_node_that_answers_but_does_not_serve,
        a_guard_on_a_galera_node_that_is_behind_waits_for_the_grant,
    ));
    tests
}

/// The URL with all these servers.
fn url_with(database: &str, servers: &[&MySqlServer]) -> String {
    let hosts = Vec::from_iter(servers.iter().map(|it| format!("127.0.0.1:{}", it.port())));
    url_of(database, 0).replace("127.0.0.1:0", &hosts.join(","))
}

async fn admin(server: &MySqlServer, database: &str) -> Outcome<Conn> {
    let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(server.port());
    Ok(Conn::new(options.prefer_socket(false).user(Some("root")).db_name(Some(database))).await?)
}

fn primary_and_replica() -> Outcome<(Site, MySqlServer)> {
    let site = Site::on(MySqlServer::builder().binary_log().start()?)?;
    site.sql(&FenceTable::default().init_sql(&[])?)?;
    let replica = site.server.replica()?;
    Ok((site, replica))
}

// Proves: short-outage
async fn a_switchover_keeps_the_holder() -> Outcome {
    let (site, replica) = primary_and_replica()?;
    let store = open(&url_with(&site.database, &[&replica, &site.server])).await?;
    let guard = Locker::new(store.clone()).acquire(JOB).ttl(ttl(15_000)).await?;
    replica.catch_up(&site.server)?;
    let on_replica = Conn::new(site.options_at(replica.port())).await?;
    assert!(store.transaction(&guard, on_replica).await.is_err());
    site.sql("SET GLOBAL read_only = ON")?;
    replica.catch_up(&site.server)?;
    replica.promote()?;
    goes_on(&guard).await?;
    assert!(is_refused(&open(&url_of(&site.database, replica.port())).await?, &lasting()).await?);
    store
        .transaction(&guard, Conn::new(site.options_at(replica.port())).await?)
        .await?
        .commit()
        .await?;
    Ok(guard.release().await?)
}

// Proves: rising-tokens, fence
async fn a_failover_to_a_lagging_replica_makes_two_holders_that_a_fence_separates() -> Outcome {
    let (site, replica) = primary_and_replica()?;
    let url = url_with(&site.database, &[&site.server, &replica]);
    let store = open(&url).await?;
    replica.stop_replicating()?;
    let first = Locker::new(store.clone()).acquire(JOB).ttl(ttl(30_000)).await?;
    site.server.kill()?;
    replica.promote()?;
    let second = Locker::new(open(&url).await?).try_acquire(JOB).await?;
    assert!(first.state() != LeaseState::Lost && second.token() > first.token());
    let (fence, mut connection) = (FenceTable::default(), admin(&replica, &site.database).await?);
    for (guard, is_stale) in [(&second, false), (&first, true)] {
        let mut transaction = connection.start_transaction(TxOpts::default()).await?;
        let answer = fence.under(guard).admit(&mut transaction, "r").await;
        assert_eq!(matches!(answer, Err(TableError::Stale(_))), is_stale);
        transaction.commit().await?;
    }
    assert_eq!(kind(store.transaction(&first, connection).await), Some(ErrorKind::Lost));
    is_lost(&first).await
}

/// No client can notice this, so the manual demands that a failover stops the old primary.
async fn an_old_primary_that_takes_writes_grants_the_same_lock() -> Outcome {
    let (site, replica) = primary_and_replica()?;
    replica.promote()?;
    let on_new =
        granted(&open(&url_of(&site.database, replica.port())).await?, &lasting()).await?.grant();
    let on_old = granted(&site.direct().await?, &lasting()).await?.grant();
    assert!(on_old.store == on_new.store && on_old.number > on_new.number);
    Ok(())
}

/// A store in a new cluster, with the table `counter`, and a client of each node.
async fn galera() -> Outcome<(GaleraCluster, String, Vec<MySql>)> {
    let cluster = block_in_place(GaleraCluster::start)?;
    let database = new_store(&cluster.nodes()[0])?;
    cluster.nodes()[0].sql(&format!("CREATE TABLE {database}.counter (id INT PRIMARY KEY, number INT); INSERT INTO {database}.counter VALUES (1, 0)"))?;
    let mut stores = Vec::new();
    for node in cluster.nodes() {
        node.sql(&format!("SET wsrep_sync_wait = 1; SELECT * FROM {database}.counter"))?;
        stores.push(open(&url_of(&database, node.port())).await?);
    }
    Ok((cluster, database, stores))
}

/// The nodes race for one record. Galera may then roll back a write and report no error.
// Proves: rising-tokens, guarded-write
async fn galera_excludes_and_guards_with_a_writer_on_each_node() -> Outcome {
    let (cluster, database, stores) = galera().await?;
    let count = async |(store, node): (&MySql, &MySqlServer)| {
        let (locks, mut connection, mut seen) =
            (Locker::new(store.clone()), admin(node, &database).await?, Vec::new());
        for _ in 0..100 {
            let guard = locks.acquire(JOB).wait(LONG).await?;
            let mut transaction = store.transaction(&guard, connection).await?;
            let number: u64 =
                transaction.query_first("SELECT number FROM counter").await?.ok_or("no value")?;
            transaction.query_drop(format!("UPDATE counter SET number = {number} + 1")).await?;
            connection = transaction.commit().await?;
            seen.push((number, guard.token()));
            let_go(guard).await?;
        }
        Outcome::Ok(seen)
    };
    let mut seen = try_join_all(stores.iter().zip(cluster.nodes()).map(count)).await?.concat();
    seen.sort_unstable();
    assert!(seen.iter().map(|it| it.0).eq(0..300) && seen.is_sorted_by(|one, next| one.1 < next.1));

    // Another node does not see the open transaction. Its write wins, and the transaction cannot commit.
    let guard = Locker::new(stores[0].clone()).acquire(JOB).ttl(ttl(LASTING_MS)).await?;
    let mut transaction =
        stores[0].transaction(&guard, admin(&cluster.nodes()[0], &database).await?).await?;
    transaction.query_drop("UPDATE counter SET number = -1").await?;
    stores[1].break_lock(&JOB.parse()?, cerrojo::Break::Now).await?;
    assert_eq!(kind(transaction.commit().await), Some(ErrorKind::Unavailable));
    assert_eq!(cluster.nodes()[0].sql(&format!("SELECT number FROM {database}.counter"))?, "300");

    let mut lease = granted(&stores[0], &lasting()).await?;
    for round in 0..100 {
        let name = format!("name/{round}").parse()?;
        granted(&stores[1], &Request::new(name, ttl(LASTING_MS))).await?;
        assert!(
            stores[2].holder(&format!("name/{round}").parse()?).await?.is_some(),
            "a stale read"
        );
    }
    Ok(lease.release().await?)
}

// Proves: short-outage, loss-on-time
async fn galera_goes_on_without_one_node_and_grants_nothing_without_two() -> Outcome {
    let (cluster, database, stores) = galera().await?;
    let nodes = Vec::from_iter(cluster.nodes());
    let guard = Locker::new(open(&url_with(&database, &nodes)).await?)
        .acquire(JOB)
        .ttl(ttl(18_000))
        .await?;
    nodes[0].kill()?;
    goes_on(&guard).await?;
    assert!(is_refused(&stores[2], &lasting()).await?);
    nodes[1].kill()?;
    until("the last node refuses", async || {
        let error = stores[2]
            .acquire(&Request::new("free".parse()?, ttl(LASTING_MS)))
            .await
            .expect_err("a grant without a quorum");
        check_error(&error, &[ErrorKind::Unavailable], &["WSREP"]).map(|()| true)
    })
    .await?;
    is_lost(&guard).await
}

// Proves: short-outage
async fn a_client_leaves_a_galera_node_that_answers_but_does_not_serve() -> Outcome {
    let (cluster, database, _) = galera().await?;
    let (url, mut first) = (
        url_with(&database, &Vec::from_iter(cluster.nodes())),
        admin(&cluster.nodes()[0], &database).await?,
    );
    for fault in
        ["FLUSH TABLES WITH READ LOCK", "SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'"]
    {
        first.query_drop("UNLOCK TABLES").await?;
        let guard = Locker::new(open(&url).await?).acquire(JOB).ttl(ttl(18_000)).wait(LONG).await?;
        first.query_drop(fault).await?;
        goes_on(&guard).await?;
        let_go(guard).await?;
        let new = Locker::new(MySql::connect(&url).await?);
        new.acquire(JOB).wait(LONG).await?.release().await?;
    }
    Ok(())
}

async fn a_guard_on_a_galera_node_that_is_behind_waits_for_the_grant() -> Outcome {
    let (cluster, database, stores) = galera().await?;
    let behind = &cluster.nodes()[1];
    let (mut backup, connection) =
        (admin(behind, &database).await?, admin(behind, &database).await?);
    backup.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    let guard = Locker::new(stores[0].clone()).acquire(JOB).ttl(ttl(LASTING_MS)).await?;
    let resume = async {
        let waits = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'START TRANSACTION%'";
        eventually("it waits", || Ok(behind.sql(waits)? == "1")).await?;
        Ok(backup.query_drop("UNLOCK TABLES").await?)
    };
    let (transaction, ()) = tokio::try_join!(
        async { Outcome::Ok(stores[0].transaction(&guard, connection).await?) },
        resume
    )?;
    let mut connection = transaction.commit().await?;
    assert_eq!(connection.query_first("SELECT @@wsrep_sync_wait").await?, Some(0));
    Ok(())
}
