//! A process with very many locks or waiters, which measures itself.

use std::time::Duration;

use cerrojo::{AnyGuard, AnyLocker, Deadline, Instant, LeaseState, clock};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::{Result, process, stdio, store};

/// How many tasks acquire the many locks: as quickly as they can, so that the renewals come as close together.
const TASKS: u32 = 64;
/// How many of the waiters for one name share a locker, and so its connections.
const WAITERS_OF_A_LOCKER: u32 = 10;
/// A third of the default TTL: each lease is renewed once in it.
const RENEWAL_PERIOD: Duration = Duration::from_secs(10);
/// For how long cycles are counted.
const CYCLING: Duration = Duration::from_millis(300);
/// How long waiters get to join the queue.
const SETTLING: Duration = Duration::from_secs(3);

/// The arguments of the process.
#[derive(Debug, clap::Args)]
pub(crate) struct Job {
    load: Load,
    /// The store's URL.
    url: String,
    /// How many locks or waiters.
    count: u32,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Load {
    /// Holds locks, and drops them all at once.
    Held,
    /// Holds locks, and makes other calls while they are renewed.
    HeldAndCalled,
    /// One waiter for each of `count` names.
    Names,
    /// `count` waiters for one name.
    Waiters,
}

/// A measured quantity.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Measure {
    Acquisitions,
    CyclesByEmpty,
    Processor,
    Call,
    LongestCall,
    Lost,
    ReleasesByAcquisitions,
    HandOffs,
}

/// The output of the process, printed as JSON.
pub(crate) type Samples = Vec<(Measure, Vec<f64>)>;

pub(crate) fn run(job: &Job) -> Result<()> {
    let runtime = store::two_workers()?;
    let samples = runtime.block_on(async {
        let mut lockers = Vec::new();
        for _ in 0..job.lockers() {
            lockers.push(AnyLocker::connect(&job.url).await?);
        }
        job.on(&lockers).await
    })?;
    stdio::print_line(&serde_json::to_string(&samples)?)
}

impl Job {
    fn lockers(&self) -> u32 {
        match self.load {
            Load::Held | Load::HeldAndCalled => 1,
            Load::Names => 2,
            Load::Waiters => self.count / WAITERS_OF_A_LOCKER,
        }
    }

    async fn on(&self, lockers: &[AnyLocker]) -> Result<Samples> {
        let (first, last) = lockers.first().zip(lockers.last()).ok_or("too few waiters")?;
        match self.load {
            Load::Held | Load::HeldAndCalled => self.hold(first).await,
            Load::Names => wait_for_names(first, last, self.count).await,
            Load::Waiters => wait_for_one(first, lockers).await,
        }
    }

    async fn hold(&self, locks: &AnyLocker) -> Result<Samples> {
        cycles(locks, "bench/warm-up").await?;
        let when_empty = cycles(locks, "bench/empty").await?;
        let start = Instant::now();
        let held = acquire_all(locks, self.count).await?;
        let acquisitions = rate(held.len(), start);
        let mut samples = vec![
            (Measure::Acquisitions, vec![acquisitions]),
            (Measure::CyclesByEmpty, vec![cycles(locks, "bench/full").await? / when_empty]),
            (Measure::Processor, vec![processor_percent().await?]),
        ];
        if matches!(self.load, Load::HeldAndCalled) {
            let calls = tokio::spawn(calls_ms(locks.clone())).await??;
            samples.push((Measure::LongestCall, vec![calls.iter().copied().fold(0.0, f64::max)]));
            samples.push((Measure::Call, calls));
        }
        let lost = held.iter().filter(|guard| guard.state() == LeaseState::Lost).count();
        samples.push((Measure::Lost, vec![lost as f64]));
        let releases = drop_all(locks, held).await?;
        samples.push((Measure::ReleasesByAcquisitions, vec![releases / acquisitions]));
        Ok(samples)
    }
}

fn name(number: u32) -> String {
    format!("bench/many/{number}")
}

async fn acquire_all(locks: &AnyLocker, count: u32) -> Result<Vec<AnyGuard>> {
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let locks = locks.clone();
        tasks.spawn(async move {
            let mut held = Vec::new();
            for number in (task..count).step_by(TASKS as usize) {
                held.push(locks.acquire(name(number)).await?);
            }
            Ok(held)
        });
    }
    Ok(finish(tasks).await?.into_iter().flatten().collect())
}

/// Releases per second, until the store has confirmed them all.
async fn drop_all(locks: &AnyLocker, held: Vec<AnyGuard>) -> Result<f64> {
    let (start, count) = (Instant::now(), held.len());
    drop(held);
    locks.close(Deadline::after(Duration::from_secs(60))).await?;
    Ok(rate(count, start))
}

/// Cycles per second of one task.
async fn cycles(locks: &AnyLocker, name: &str) -> Result<f64> {
    let (start, mut count) = (Instant::now(), 0);
    while Instant::now().since(start) < CYCLING {
        locks.acquire(name).await?.release().await?;
        count += 1;
    }
    Ok(rate(count, start))
}

/// Percent of one core, while this process only renews its leases.
async fn processor_percent() -> Result<f64> {
    let before = process::own_cpu_seconds()?;
    clock::sleep(RENEWAL_PERIOD).await;
    Ok(100.0 * (process::own_cpu_seconds()? - before) / RENEWAL_PERIOD.as_secs_f64())
}

/// How long each acquisition and each release of another lock takes, until all leases have been renewed.
async fn calls_ms(locks: AnyLocker) -> cerrojo::Result<Vec<f64>> {
    let (end, mut took) = (Deadline::after(RENEWAL_PERIOD), Vec::new());
    while !end.has_passed() {
        let asked = Instant::now();
        let guard = locks.acquire("bench/other").await?;
        let acquired = Instant::now();
        guard.release().await?;
        took.extend([acquired.since(asked), Instant::now().since(acquired)]);
        clock::sleep(Duration::from_millis(2)).await;
    }
    Ok(took.iter().map(|call| call.as_secs_f64() * 1e3).collect())
}

/// All names become free at once.
async fn wait_for_names(holder: &AnyLocker, locks: &AnyLocker, count: u32) -> Result<Samples> {
    let held = acquire_all(holder, count).await?;
    hand_off(held, (0..count).map(|number| (locks.clone(), name(number)))).await
}

async fn wait_for_one(holder: &AnyLocker, lockers: &[AnyLocker]) -> Result<Samples> {
    let held = acquire_all(holder, 1).await?;
    let waiters = (0..WAITERS_OF_A_LOCKER).flat_map(|_| lockers);
    hand_off(held, waiters.map(|locks| (locks.clone(), name(0)))).await
}

/// From the end of the holds until each waiter has had its lock, which it drops at once.
async fn hand_off(
    held: Vec<AnyGuard>,
    waiters: impl Iterator<Item = (AnyLocker, String)>,
) -> Result<Samples> {
    let mut tasks = JoinSet::new();
    for (locks, name) in waiters {
        tasks.spawn(async move { locks.acquire(name).await.map(drop) });
    }
    clock::sleep(SETTLING).await;
    let start = Instant::now();
    drop(held);
    let count = finish(tasks).await?.len();
    Ok(vec![(Measure::HandOffs, vec![rate(count, start)])])
}

async fn finish<T: 'static>(tasks: JoinSet<cerrojo::Result<T>>) -> cerrojo::Result<Vec<T>> {
    tasks.join_all().await.into_iter().collect()
}

fn rate(count: usize, start: Instant) -> f64 {
    count as f64 / Instant::now().since(start).as_secs_f64()
}
