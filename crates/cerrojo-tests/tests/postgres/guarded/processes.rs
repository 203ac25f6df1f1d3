//! Clients that are frozen, killed or cut off inside a guarded transaction: others wait for one TTL at most, and no update is
//! lost.
//!
//! A child is this program, started again as `--child ROLE URL CLIENT_URL ACCOUNT ...`. It reports on its standard output.

use std::{collections::BTreeSet, io};

use cerrojo::{Error, ErrorKind, FencedGuard, Locker, Result, backend::postgres::Postgres, clock};
use cerrojo_testbed::{Direction, PgBouncer, Process, Proxy};
use cerrojo_tests::{
    LONG, Outcome,
    child::{complaint, opened, say},
    eventually, millis, rounds, runtime, soon, ttl, until,
};
use tokio_postgres::{Client, GenericClient, IsolationLevel};

use super::site::{NAME, Site};
use crate::server::{ROLE, client, connect};

/// Enters behind the child, adds one, and says what it found.
async fn enter_after(site: &Site, inside: &Process) -> Outcome<FencedGuard> {
    let ((store, locks), mut client) = (site.locks().await?, site.client().await?);
    let guard = soon("a grant", locks.acquire(NAME).wait(LONG).into_future()).await??;
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'child-PID'";
    let sessions = sessions.replace("PID", &inside.id().to_string());
    until("the end of the session", async || Ok(site.server.superuser_sql(&sessions)? == "0"))
        .await?;
    assert_eq!(site.balance()?, 0);
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    transaction.commit().await?;
    Ok(guard)
}

// Proves: guarded-write
pub(crate) async fn a_client_frozen_inside_holds_others_off_for_its_ttl_and_commits_nothing(
    site: Site,
) -> Outcome {
    let mut inside = adder(&site, 1_500)?;
    inside.freeze()?;
    let guard = enter_after(&site, &inside).await?;
    inside.thaw()?;
    let said = inside.ask("commit", LONG)?;
    assert!(said.starts_with("error lost"), "{said}");
    assert_eq!(site.balance()?, 1);
    Ok(guard.release().await?)
}

/// The server cannot send, so it is not idle.
// Proves: guarded-write
pub(crate) async fn a_client_frozen_while_it_reads_is_ended_too(site: Site) -> Outcome {
    let mut inside = reader(&site, 1_500)?;
    inside.freeze()?;
    let guard = enter_after(&site, &inside).await?;
    inside.kill()?;
    Ok(guard.release().await?)
}

// Proves: guarded-write
pub(crate) async fn a_client_killed_inside_changes_nothing(site: Site) -> Outcome {
    let mut inside = adder(&site, 1_500)?;
    inside.kill()?;
    Ok(enter_after(&site, &inside).await?.release().await?)
}

/// Its lease goes on, since only the user's own connection is cut off.
// Proves: guarded-write
pub(crate) async fn a_client_cut_off_inside_changes_nothing(site: Site) -> Outcome {
    let (store, locks) = site.locks().await?;
    let proxy = Proxy::start(site.server.port())?;
    let mut client = client(&site.client_url_at(proxy.port())).await?;
    client.batch_execute("SET idle_in_transaction_session_timeout = '1500ms'").await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.execute(&site.add_one(), &[]).await?;
    proxy.hold(Direction::ToServer)?;
    proxy.hold(Direction::ToClient)?;
    let committing = clock::within(millis(3_000), transaction.commit()).await;
    assert!(committing.is_err(), "an answer came through");
    proxy.cut()?;
    // A release waits for the transaction, and so for its end.
    soon("a release", guard.release()).await??;
    assert_eq!(site.balance()?, 0);
    let guard = soon("a grant", locks.acquire(NAME).wait(LONG).into_future()).await??;
    Ok(guard.release().await?)
}

const PROCESSES: usize = 4;

/// What was committed, as the database tells.
fn entries(site: &Site) -> Outcome<BTreeSet<String>> {
    let all = format!("SELECT entry FROM {}_log", site.account());
    Ok(site.server.superuser_sql(&all)?.lines().map(str::to_owned).collect())
}

/// Stopped inside and outside, for shorter and for longer than the TTL.
// Proves: guarded-write
pub(crate) async fn processes_stopped_at_random_lose_no_update(site: Site) -> Outcome {
    let children: Outcome<Vec<Process>> =
        (0..PROCESSES).map(|number| counter(&site, number)).collect();
    let mut children = children?;
    for round in 0..rounds(12, 400) {
        clock::sleep(millis(round * 617 % 100)).await;
        let child = &children[usize::try_from(round)? * 7 % PROCESSES];
        child.freeze()?;
        clock::sleep(millis(round * 431 % 1_200)).await;
        child.thaw()?;
    }
    let before = entries(&site)?.len();
    until("progress of those that are left", async || Ok(entries(&site)?.len() > before + 8))
        .await?;
    let mut said = Vec::new();
    for child in &mut children {
        child.hang_up();
        said.extend(child.rest(LONG)?);
    }
    check(&site, &said)
}

fn check(site: &Site, said: &[String]) -> Outcome {
    let entries = entries(site)?;
    assert_eq!(site.balance()?, i64::try_from(entries.len())?, "an update was lost");
    for line in said {
        match line.split_once(' ').ok_or("no line of a counter")? {
            ("done", entry) => assert!(entries.contains(entry), "{entry} was not committed"),
            ("undone", entry) => assert!(!entries.contains(entry), "{entry} was committed"),
            ("unsure", _) => {}
            _ => return Err(line.as_str().into()),
        }
    }
    let done = said.iter().filter(|line| line.starts_with("done")).count();
    let unsure = said.iter().filter(|line| line.starts_with("unsure")).count();
    assert!((done..=done + unsure).contains(&entries.len()), "{done} done, {unsure} unsure");
    Ok(())
}

const TASKS: usize = 8;

/// All that is asked of the server goes through the pooler, which has fewer connections than there are clients.
pub(crate) async fn guarded_transactions_work_through_pgbouncer_in_transaction_mode(
    site: Site,
) -> Outcome {
    let bouncer = PgBouncer::builder(&site.server).user(ROLE).pool_size(4).start()?;
    let store = connect(&format!("{}&listen=no", site.url_at(bouncer.port()))).await?;
    let guard = Locker::new(store.clone()).acquire(NAME).ttl(ttl(20_000)).await?;
    let mut adding = tokio::task::JoinSet::new();
    for _ in 0..TASKS {
        let (store, claim, add_one) = (store.clone(), guard.claim(), site.add_one());
        let url = site.client_url_at(bouncer.port());
        adding.spawn(async move {
            let mut client = client(&url).await?;
            for _ in 0..20 {
                let transaction = store.transaction(claim.clone(), &mut client).await?;
                transaction.batch_execute(&add_one).await?;
                transaction.commit().await?;
            }
            Outcome::Ok(())
        });
    }
    while let Some(added) = soon("all", adding.join_next()).await? {
        added??;
    }
    assert_eq!(site.balance()?, 160);
    let mut client = client(&site.client_url_at(bouncer.port())).await?;
    let other = store.clone();
    soon("a release", guard.release()).await??;
    let guard = Locker::new(other).acquire(NAME).ttl(ttl(1_500)).await?;
    let transaction = store.transaction(&guard, &mut client).await?;
    transaction.batch_execute(&site.add_one()).await?;
    until("the end of an idle transaction", async || Ok(transaction.is_closed())).await?;
    assert!(transaction.commit().await.is_err());
    assert_eq!(site.balance()?, 160);
    Ok(())
}

/// What a child works with.
struct Part {
    store: Postgres,
    client: Client,
    client_url: String,
    account: String,
}

fn start(role: &str, site: &Site, more: &str) -> Outcome<Process> {
    let port = site.server.port();
    opened(&[role, &site.url_at(port), &site.client_url_at(port), &site.account(), more])
}

/// Has taken the lock, begun a guarded transaction, and added one in it. Told to, it commits, once it has learnt that its
/// session was ended: before, it could not know what became of the commit.
pub(crate) fn adder(site: &Site, ttl_ms: u64) -> Outcome<Process> {
    let child = start("add", site, &ttl_ms.to_string())?;
    assert_eq!(child.line(LONG)?, "inside");
    Ok(child)
}

/// Has taken the lock, begun a guarded transaction, and read a little of a great deal.
pub(crate) fn reader(site: &Site, ttl_ms: u64) -> Outcome<Process> {
    let child = start("read", site, &ttl_ms.to_string())?;
    assert_eq!(child.line(LONG)?, "inside");
    Ok(child)
}

/// Adds one again and again, until its input ends: see [`count`].
pub(crate) fn counter(site: &Site, number: usize) -> Outcome<Process> {
    start("count", site, &number.to_string())
}

/// The roles of child processes.
pub(crate) fn play(role: &str, url: &str, more: &[&str]) -> Result<()> {
    let [client_url, account, last] = more else { panic!("no role {role} {more:?}") };
    let runtime = runtime();
    runtime.block_on(async {
        let store = connect(url).await?;
        let client_url = format!("{client_url}?application_name=child-{}", std::process::id());
        let client = client(&client_url).await.map_err(broken)?;
        let part = Part { store, client, client_url, account: (*account).to_owned() };
        say("open");
        match role {
            "add" => add(part, last.parse().unwrap()).await,
            "read" => read(part, last.parse().unwrap()).await,
            "count" => count(part, last.parse().unwrap()).await,
            other => panic!("no role {other}"),
        }
    })
}

fn broken(error: tokio_postgres::Error) -> Error {
    Error::new(ErrorKind::Unavailable, error.to_string()).with_source(error)
}

fn await_line() {
    io::stdin().read_line(&mut String::new()).unwrap();
}

async fn add(mut part: Part, ttl_ms: u64) -> Result<()> {
    let locks = Locker::new(part.store.clone());
    let guard = locks.acquire(NAME).ttl(ttl(ttl_ms)).await?;
    let transaction = part.store.transaction(&guard, &mut part.client).await?;
    let add_one = format!("UPDATE {} SET balance = balance + 1", part.account);
    transaction.execute(&add_one, &[]).await.map_err(broken)?;
    say("inside");
    await_line();
    eventually("the end of the session", || Ok(transaction.is_closed())).await.unwrap();
    transaction.commit().await?;
    say("committed");
    Ok(())
}

async fn read(mut part: Part, ttl_ms: u64) -> Result<()> {
    let locks = Locker::new(part.store.clone());
    let guard = locks.acquire(NAME).ttl(ttl(ttl_ms)).await?;
    let transaction = part.store.transaction(&guard, &mut part.client).await?;
    let much = "COPY (SELECT repeat('x', 1000) FROM generate_series(1, 10000000)) TO STDOUT";
    let _rows = transaction.copy_out(much).await.map_err(broken)?;
    say("inside");
    await_line();
    Ok(())
}

/// Says for each of its rounds `done N` when it was committed, `undone N` when it was not, `unsure N` when it does not know.
///
/// Processes with an even number use a guarded transaction, the others enter one of their own, REPEATABLE READ.
async fn count(mut part: Part, number: usize) -> Result<()> {
    let locks = Locker::new(part.store.clone());
    let (ended, mut end) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        let _ = ended.send(());
    });
    for round in 0.. {
        if end.try_recv().is_ok() {
            return Ok(());
        }
        let Ok(guard) = locks.acquire(NAME).ttl(ttl(500)).wait(LONG).await else { continue };
        let entry = format!("{number}-{round}");
        let counted = match number.is_multiple_of(2) {
            true => count_guarded(&mut part, &guard, &entry).await,
            false => count_entered(&mut part, &guard, &entry).await,
        };
        let word = match counted {
            Ok(()) => "done",
            Err(error) if error.kind() == ErrorKind::Indeterminate => "unsure",
            Err(error) if error.kind() == ErrorKind::Invalid => panic!("{}", complaint(&error)),
            Err(_) => "undone",
        };
        say(&format!("{word} {entry}"));
        if part.client.is_closed() {
            part.client = client(&part.client_url).await.map_err(broken)?;
        }
        drop(guard.release().await);
    }
    Ok(())
}

async fn count_guarded(part: &mut Part, guard: &FencedGuard, entry: &str) -> Result<()> {
    let transaction = part.store.transaction(guard, &mut part.client).await?;
    add_entry(&*transaction, &part.account, entry).await.map_err(broken)?;
    transaction.commit().await
}

async fn count_entered(part: &mut Part, guard: &FencedGuard, entry: &str) -> Result<()> {
    let level = IsolationLevel::RepeatableRead;
    let transaction = part.client.build_transaction().isolation_level(level).start().await;
    let transaction = transaction.map_err(broken)?;
    part.store.enter(guard, &transaction).await?;
    add_entry(&transaction, &part.account, entry).await.map_err(broken)?;
    transaction.commit().await.map_err(|error| match error.code() {
        Some(_) => broken(error),
        None => Error::new(ErrorKind::Indeterminate, error.to_string()),
    })
}

/// Reads, and writes what it makes of that: a lost update is one entry too many.
async fn add_entry(
    client: &impl GenericClient,
    account: &str,
    entry: &str,
) -> std::result::Result<(), tokio_postgres::Error> {
    let row = client.query_one(&format!("SELECT balance FROM {account}"), &[]).await?;
    let balance = row.get::<_, i64>(0) + 1;
    client.execute(&format!("INSERT INTO {account}_log VALUES ($1)"), &[&entry]).await?;
    client.execute(&format!("UPDATE {account} SET balance = $1"), &[&balance]).await?;
    Ok(())
}
