//! The worker for the Rust libraries. It follows the protocol of [`cerrojo_bench::fleet`].

pub(crate) mod etcd;
mod http;
mod job;
mod locks;
pub(crate) mod mysql;
mod sql;
mod zookeeper;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cerrojo::{Instant, clock};
use redis::{AsyncCommands, AsyncConnectionConfig, aio::MultiplexedConnection};
use tokio::task::JoinSet;

use self::locks::redis_url;
pub(crate) use self::{job::Job, locks::Locks};
use crate::{Result, stdio, store};

/// A counter in a Redis server, and the id of its writer.
#[derive(Clone)]
struct Counter {
    connection: MultiplexedConnection,
    key: String,
    id: String,
}

/// Task, asked, acquired, released.
type Cycle = [u64; 4];

pub(crate) fn run(job: &Job) -> Result<()> {
    let runtime = if job.tasks == 1 { store::one_thread() } else { store::two_workers() };
    runtime?.block_on(serve(job))
}

async fn serve(job: &Job) -> Result<()> {
    let locks = Locks::open(job).await?;
    let counter = Counter::open(job).await?;
    stdio::print_line("ready")?;
    std::io::stdin().read_line(&mut String::new())?;
    let over = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&over);
    stdio::at_end_of_input(move || flag.store(true, Ordering::Relaxed));
    let mut tasks = JoinSet::new();
    for (task, locks) in (0..).zip(locks) {
        tasks.spawn(run_cycles(locks, counter.clone(), job.clone(), task, Arc::clone(&over)));
    }
    let mut cycles = Vec::new();
    while let Some(own) = tasks.join_next().await {
        cycles.extend(own??);
    }
    stdio::print_line(&serde_json::to_string(&cycles)?)
}

async fn run_cycles(
    locks: Locks,
    counter: Option<Counter>,
    job: Job,
    task: u32,
    over: Arc<AtomicBool>,
) -> Result<Vec<Cycle>> {
    let name = if job.own_names { format!("{}/{task}", job.name) } else { job.name.clone() };
    let mut cycles = Vec::new();
    while cycles.len() < job.rounds && !over.load(Ordering::Relaxed) {
        let asked = now();
        let held = locks.acquire(&name, job.ttl).await?;
        let acquired = now();
        work(counter.clone(), job.hold).await?;
        cycles.push([task.into(), asked, acquired, now()]);
        locks.release(&name, held).await?;
        pause(job.between).await;
    }
    Ok(cycles)
}

fn now() -> u64 {
    Instant::now().as_nanos()
}

async fn pause(ms: u64) {
    if ms > 0 {
        clock::sleep(Duration::from_millis(ms)).await;
    }
}

/// The critical section.
async fn work(counter: Option<Counter>, hold_ms: u64) -> Result<()> {
    match counter {
        Some(counter) => counter.add_one(hold_ms).await,
        None => {
            pause(hold_ms).await;
            Ok(())
        }
    }
}

impl Counter {
    async fn open(job: &Job) -> Result<Option<Self>> {
        let (Some(key), Some(port)) = (&job.counter, job.counter_at) else {
            return Ok(None);
        };
        // The fleet's timeout covers its workers.
        let patient =
            AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
        let client = redis::Client::open(redis_url(port))?;
        let connection = client.get_multiplexed_async_connection_with_config(&patient).await?;
        Ok(Some(Self { key: key.clone(), id: job.id.clone(), connection }))
    }

    /// An unsynchronised read and write: only the lock makes it correct.
    async fn add_one(mut self, hold_ms: u64) -> Result<()> {
        let before: Option<u64> = self.connection.get(&self.key).await?;
        pause(hold_ms).await;
        let () = self.connection.set(&self.key, before.unwrap_or_default() + 1).await?;
        let () = self.connection.rpush(format!("{}/order", self.key), &self.id).await?;
        Ok(())
    }
}
