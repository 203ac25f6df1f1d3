//! The roles of the worker processes.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    time::Duration,
};

use cerrojo::{AnyLocker, FencedLocker, clock};
use tokio::task::JoinSet;

use crate::{
    Result,
    args::{Many, Role},
    fleet_worker, load, process,
    stdio::print_line,
    store,
};

pub(crate) fn run(role: &Role) -> Result<()> {
    match role {
        Role::HoldMany(many) => store::two_workers()?.block_on(hold_many(many)),
        Role::WaitMany(many) => store::two_workers()?.block_on(wait_many(many)),
        Role::Load(job) => load::run(job),
        Role::FleetWorker(job) => fleet_worker::run(job),
        Role::AddOne { count, tokens } => add_one(count, tokens),
    }
}

/// Prints the bytes for each held lock, with the locker that a user of this store would take.
async fn hold_many(many: &Many) -> Result<()> {
    let bytes = match FencedLocker::connect(&many.url).await {
        Ok(locks) => {
            locks.acquire("bench/warm-up").await?.release().await?;
            bytes_of_each(many.count, async |name| locks.acquire(name).await).await?
        }
        Err(_) => {
            let locks = AnyLocker::connect(&many.url).await?;
            locks.acquire("bench/warm-up").await?.release().await?;
            bytes_of_each(many.count, async |name| locks.acquire(name).await).await?
        }
    };
    print_line(&bytes.to_string())
}

async fn bytes_of_each<G>(
    count: u32,
    acquire: impl AsyncFn(String) -> cerrojo::Result<G>,
) -> Result<f64> {
    let (before, mut held) = (process::resident_bytes()?, Vec::new());
    for number in 0..count {
        held.push(acquire(format!("bench/held/{number}")).await?);
    }
    Ok((process::resident_bytes()? - before) / f64::from(count))
}

/// Prints bytes for each waiter, once they all wait.
async fn wait_many(many: &Many) -> Result<()> {
    let (holder, locks) =
        (AnyLocker::connect(&many.url).await?, AnyLocker::connect(&many.url).await?);
    let mut held = Vec::new();
    for number in 0..many.count {
        held.push(holder.acquire(format!("bench/waited/{number}")).await?);
    }
    locks.acquire("bench/warm-up").await?.release().await?;
    let before = process::resident_bytes()?;
    let mut waiting = JoinSet::new();
    for number in 0..many.count {
        let locks = locks.clone();
        waiting.spawn(async move { locks.acquire(format!("bench/waited/{number}")).await });
    }
    let grown = settled_bytes().await? - before;
    if let Some(ended) = waiting.try_join_next() {
        let _guard = ended??;
        return Err("a waiter got a lock that should be held".into());
    }
    print_line(&(grown / f64::from(many.count)).to_string())?;
    drop(held);
    Ok(())
}

/// The resident memory of this process, once it has stopped growing.
async fn settled_bytes() -> Result<f64> {
    loop {
        let before = process::resident_bytes()?;
        clock::sleep(Duration::from_secs(2)).await;
        if process::resident_bytes()? <= before {
            return Ok(before);
        }
    }
}

/// An unsynchronised read and write: only the lock makes it correct.
fn add_one(count: &Path, tokens: &Path) -> Result<()> {
    let before: u64 = fs::read_to_string(count)?.trim().parse()?;
    if let Some(token) = std::env::var_os("CERROJO_TOKEN") {
        let mut log = OpenOptions::new().append(true).open(tokens)?;
        writeln!(log, "{}", token.display())?;
    }
    Ok(fs::write(count, (before + 1).to_string())?)
}
