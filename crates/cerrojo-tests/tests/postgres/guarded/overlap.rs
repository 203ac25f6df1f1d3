//! Transactions of one grant run one at a time. So a holder can safely repeat a transaction whose commit got no answer.

use cerrojo::{ErrorKind, FencedGuard, backend::postgres::Postgres, clock};
use cerrojo_testbed::Proxy;
use cerrojo_tests::{LONG, Outcome, millis, soon, ttl, until};
use tokio_postgres::{Client, GenericClient, IsolationLevel};

use super::site::{NAME, Site};
use crate::server::client;

/// A holder whose first transaction has written an entry, and whose COMMIT is still on its way.
struct Unanswered {
    site: Site,
    store: Postgres,
    guard: FencedGuard,
    proxy: Proxy,
    _client: Client,
}

impl Unanswered {
    async fn begin(site: Site) -> Outcome<Self> {
        let (store, locks) = site.locks().await?;
        let proxy = Proxy::start(site.server.port())?;
        let mut client = client(&site.client_url_at(proxy.port())).await?;
        let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
        let transaction = store.transaction(&guard, &mut client).await?;
        transaction.batch_execute(&add(&site, "first")).await?;
        proxy.strand()?;
        let committing = clock::within(millis(300), transaction.commit()).await;
        assert!(committing.is_err(), "an answer came through");
        Ok(Self { site, store, guard, proxy, _client: client })
    }

    fn entries(&self) -> Outcome<String> {
        let all = format!("SELECT string_agg(entry, ' ') FROM {}_log", self.site.account());
        Ok(self.site.server.superuser_sql(&all)?)
    }

    /// Lets the COMMIT through as soon as the next one waits for it, or has gone past.
    async fn let_through<T>(&self, next: &tokio::task::JoinHandle<T>) -> Outcome {
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%TABLE\\_guard%'";
        let waits = waits.replace("TABLE", &self.site.table);
        until("the next transaction", async || {
            Ok(next.is_finished() || self.site.server.superuser_sql(&waits)? == "1")
        })
        .await?;
        Ok(self.proxy.heal()?)
    }
}

fn add(site: &Site, entry: &str) -> String {
    format!("INSERT INTO {}_log VALUES ('{entry}')", site.account())
}

/// As a client that does not know what became of it: looks, and does it where it is not done.
async fn add_if_missing(client: &impl GenericClient, site: &str, add: &str) -> Outcome {
    let found = client.query(&format!("SELECT FROM {site}_log"), &[]).await?;
    if found.is_empty() {
        client.batch_execute(add).await?;
    }
    Ok(())
}

// Proves: guarded-write
pub(crate) async fn a_commit_that_comes_late_is_waited_for_by_the_holders_next_transaction(
    site: Site,
) -> Outcome {
    let late = Unanswered::begin(site).await?;
    let (store, claim) = (late.store.clone(), late.guard.claim());
    let (account, add) = (late.site.account(), add(&late.site, "second"));
    let mut client = late.site.client().await?;
    let next = tokio::spawn(async move {
        let transaction = store.transaction(claim, &mut client).await.unwrap();
        add_if_missing(&*transaction, &account, &add).await.unwrap();
        transaction.commit().await
    });
    late.let_through(&next).await?;
    soon("the next transaction", next).await???;
    until("the late commit", async || Ok(late.entries()?.contains("first"))).await?;
    assert_eq!(late.entries()?, "first", "it was done twice");
    Ok(late.guard.release().await?)
}

/// The second transaction's snapshot is from before the late commit.
pub(crate) async fn a_repeatable_read_that_met_a_late_commit_has_to_begin_anew(
    site: Site,
) -> Outcome {
    let late = Unanswered::begin(site).await?;
    let (store, claim) = (late.store.clone(), late.guard.claim());
    let mut client = late.site.client().await?;
    let next = tokio::spawn(async move {
        let level = IsolationLevel::RepeatableRead;
        let transaction = client.build_transaction().isolation_level(level).start().await.unwrap();
        store.enter(claim, &transaction).await
    });
    late.let_through(&next).await?;
    let error = soon("the next transaction", next).await??.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    Ok(late.guard.release().await?)
}

pub(crate) async fn a_transaction_that_waits_for_an_open_one_says_so_in_time(
    site: Site,
) -> Outcome {
    let late = Unanswered::begin(site).await?;
    let mut client = late.site.client().await?;
    let entering = clock::within(LONG, late.store.transaction(&late.guard, &mut client)).await?;
    let error = entering.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains("an earlier transaction"), "{error}");
    late.proxy.heal()?;
    // The same connection is fit for the next.
    let next =
        soon("the next transaction", late.store.transaction(&late.guard, &mut client)).await??;
    next.rollback().await?;
    Ok(late.guard.release().await?)
}

/// A client that rolls back to the savepoint would give up the guard, and write on.
pub(crate) async fn a_guard_inside_of_a_savepoint_is_refused(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let mut transaction = client.transaction().await?;
    let savepoint = transaction.savepoint("first").await?;
    let error = store.enter(&guard, &savepoint).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    assert!(error.to_string().contains("savepoint"), "{error}");
    savepoint.rollback().await?;
    transaction.rollback().await?;
    let mut transaction = client.transaction().await?;
    store.enter(&guard, &transaction).await?;
    let savepoint = transaction.savepoint("later").await?;
    savepoint.batch_execute(&site.add_one()).await?;
    savepoint.commit().await?;
    transaction.commit().await?;
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}

/// Each transaction has entered one lock, and waits to enter the other.
// Proves: guarded-write
pub(crate) async fn of_two_transactions_that_cross_one_goes_on_and_one_begins_anew(
    site: Site,
) -> Outcome {
    let (store, locks) = site.locks().await?;
    let (mut one, mut other) = (site.client().await?, site.client().await?);
    let a = locks.acquire("a").ttl(ttl(60_000)).await?;
    let b = locks.acquire("b").ttl(ttl(60_000)).await?;
    let (first, second) = (one.transaction().await?, other.transaction().await?);
    store.enter(&a, &first).await?;
    store.enter(&b, &second).await?;
    let end = async |entering, transaction: tokio_postgres::Transaction<'_>| -> Outcome<_> {
        let entered: cerrojo::Result<()> = entering;
        transaction.rollback().await?;
        Ok(entered.err().map(|error| error.kind()))
    };
    let ended =
        tokio::try_join!(async { end(store.enter(&b, &first).await, first).await }, async {
            end(store.enter(&a, &second).await, second).await
        },)?;
    let unavailable = Some(ErrorKind::Unavailable);
    assert!([(None, unavailable), (unavailable, None)].contains(&ended), "{ended:?}");
    Ok(())
}

pub(crate) async fn pruning_removes_what_guarded_transactions_have_left(site: Site) -> Outcome {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let left = format!("SELECT string_agg(name, ' ') FROM cerrojo.{}_turn", site.table);
    let [held, free] = [locks.acquire("held").await?, locks.acquire("free").await?];
    for guard in [&held, &free] {
        store.transaction(guard, &mut client).await?.commit().await?;
    }
    free.release().await?;
    assert_eq!(site.server.superuser_sql(&left)?, "held free");
    locks.prune().await?;
    assert_eq!(site.server.superuser_sql(&left)?, "held");
    Ok(held.release().await?)
}
