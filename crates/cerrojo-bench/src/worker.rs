//! The roles of the worker processes.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cerrojo::{FencedGuard, FencedLocker, Instant, clock};
use tokio::task::JoinSet;

use crate::{
    Result,
    args::{Many, Role},
    fleet_worker,
    holds::Target,
    load, process,
    stdio::{at_end_of_input, print_line},
    store,
};

pub(crate) fn run(role: &Role) -> Result<()> {
    match role {
        Role::Contend(contest) => store::one_thread()?.block_on(run_cycles(&contest.target)),
        Role::Wait(contest) => store::one_thread()?.block_on(wait(&contest.target)),
        Role::HoldMany(many) => store::two_workers()?.block_on(hold_many(many)),
        Role::WaitMany(many) => store::two_workers()?.block_on(wait_many(many)),
        Role::Load(job) => load::run(job),
        Role::FleetWorker(job) => fleet_worker::run(job),
        Role::AddOne { count, tokens } => add_one(count, tokens),
    }
}

async fn run_cycles(target: &str) -> Result<()> {
    let target = Target::open(target).await?;
    let over = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&over);
    at_end_of_input(move || flag.store(true, Ordering::Relaxed));
    while !over.load(Ordering::Relaxed) {
        print_line(&target.hold().await?.to_string())?;
    }
    Ok(())
}

async fn wait(target: &str) -> Result<()> {
    at_end_of_input(|| std::process::exit(0));
    let target = Target::open(target).await?;
    print_line("waiting")?;
    target.hold().await?;
    Err("the waiter got a lock that should be held".into())
}

/// Prints bytes for each lock held, and the seconds that it took to acquire them all.
async fn hold_many(many: &Many) -> Result<()> {
    let locks = FencedLocker::connect(&many.url).await?;
    locks.acquire("bench/warm-up").await?.release().await?;
    let (start, before) = (Instant::now(), process::resident_bytes()?);
    let held = acquired(&locks, "held", many.count).await?;
    let grown = process::resident_bytes()? - before;
    let took = Instant::now().since(start).as_secs_f64();
    print_line(&format!("{} {took}", grown / f64::from(many.count)))?;
    drop(held);
    Ok(())
}

/// Each role has its own lock names, because the leases of the previous role may not have expired.
async fn acquired(locks: &FencedLocker, role: &str, count: u32) -> Result<Vec<FencedGuard>> {
    let mut held = Vec::new();
    for number in 0..count {
        held.push(locks.acquire(format!("bench/{role}/{number}")).await?);
    }
    Ok(held)
}

/// Prints bytes for each waiter, once they all wait.
async fn wait_many(many: &Many) -> Result<()> {
    let (holder, locks) =
        (FencedLocker::connect(&many.url).await?, FencedLocker::connect(&many.url).await?);
    let held = acquired(&holder, "waited", many.count).await?;
    locks.acquire("bench/warm-up").await?.release().await?;
    let before = process::resident_bytes()?;
    let mut waiting = JoinSet::new();
    for number in 0..many.count {
        let locks = locks.clone();
        waiting.spawn(async move { locks.acquire(format!("bench/waited/{number}")).await });
    }
    let grown = settled_bytes().await? - before;
    if waiting.try_join_next().is_some() {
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
