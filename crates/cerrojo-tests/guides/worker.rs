use std::{env, process::ExitCode, time::Duration};

use cerrojo::{Deadline, FencedGuard, FencedLocker, fence::postgres::FenceTable};
use tokio::signal::unix::{SignalKind, signal};
use tokio_postgres::{Client, NoTls};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<ExitCode, Error> {
    let url = env::var("CERROJO_STORE").map_err(|_| "set CERROJO_STORE")?;
    let locks = FencedLocker::connect(&url).await?;
    let mut term = signal(SignalKind::terminate())?;
    let code = tokio::select! {
        Err(error) = hold(&locks) => {
            eprintln!("stopped: {error}");
            error.source().inspect(|cause| eprintln!("cause: {cause}"));
            ExitCode::FAILURE
        }
        _ = term.recv() => ExitCode::SUCCESS,
    };
    // The guard was dropped with `hold`. Wait for its release.
    locks.close(Deadline::after(Duration::from_secs(10))).await?;
    Ok(code)
}

async fn hold(locks: &FencedLocker) -> Result<(), Error> {
    println!("standing by");
    let guard = locks.acquire("indexer").ttl(Duration::from_secs(15)).await?;
    guard.run(work(&guard)).await? // Drops the work and fails when the lease is lost.
}

async fn work(guard: &FencedGuard) -> Result<(), Error> {
    let (mut client, fence) = (database().await?, FenceTable::default());
    fence.init(&mut client, &[]).await?; // Creates the fence table if it is missing.
    loop {
        let transaction = client.transaction().await?;
        fence.under(guard).admit(&transaction, "indexer").await?; // Refuses an older token.
        let next = "UPDATE progress SET batch = batch + 1 RETURNING batch";
        let batch: i64 = transaction.query_one(next, &[]).await?.get(0);
        // Write the results of this batch here, in the same transaction.
        transaction.commit().await?;
        println!("batch {batch} under token {}", guard.token());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn database() -> Result<Client, Error> {
    let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL")?;
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    // A worker that freezes inside a transaction must not block the next worker for ever.
    client.batch_execute("SET idle_in_transaction_session_timeout = '15s'").await?;
    Ok(client)
}
