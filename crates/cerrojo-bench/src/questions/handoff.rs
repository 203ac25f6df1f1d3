//! How long a lock takes from one holder to the next, and what waiting costs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, Receiver},
    },
    time::Duration,
};

use cerrojo::{FencedLocker, clock};
use tokio::task::JoinSet;

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    holds::{self, Hold, Target},
    process::{self, OutputLine, Worker},
    store,
};

const WAITERS: u32 = 16;

/// Hand-overs at the start that do not count: not all waiters are there yet.
const WARM_UP: usize = 32;

/// A worker that is silent for this long has failed.
const TIMEOUT: Duration = Duration::from_secs(30);

const BY_FLOCK: &str = "flock(2), 16 processes";

pub(crate) fn question(args: &Args) -> Result<Question> {
    let asks = "from just before release to the next of 16 waiters having the lock";
    let mut question = Question::new(args, "handoff", asks)?.compared_with(BY_FLOCK, 5);
    let holds = WARM_UP + if args.quick { 400 } else { 600 };
    let [flocked, local] = targets(&question.folder);
    let same = local.clone();
    question.add(BY_FLOCK, move || of_processes(&flocked, holds));
    question.add("local, 16 processes", move || of_processes(&local, holds));
    question.add("local, 16 tasks", move || of_tasks(&same, holds));
    question.add("memory, 16 tasks", move || of_tasks("memory:", holds));
    Ok(question)
}

fn targets(folder: &tempfile::TempDir) -> [String; 2] {
    let file = folder.path().join("flocked");
    [format!("flock:{}", file.display()), store::local_url(&folder.path().join("store"))]
}

fn of_processes(target: &str, wanted: usize) -> Result<Measurement> {
    let (mut workers, output) = start("contend", target)?;
    let mut holds = Vec::new();
    while holds.len() < wanted {
        holds.push(parse_hold(&output.recv_timeout(TIMEOUT)?)?);
    }
    workers.iter_mut().for_each(Worker::finish);
    drain(&output)?;
    Ok(holds::measurement(holds, WARM_UP))
}

fn start(role: &str, target: &str) -> Result<(Vec<Worker>, Receiver<OutputLine>)> {
    let (sender, output) = mpsc::channel();
    let start_one = |_| Worker::start(&[role, target], sender.clone());
    Ok(((0..WAITERS).map(start_one).collect::<Result<_>>()?, output))
}

fn parse_hold(output: &OutputLine) -> Result<(u32, Hold)> {
    Ok((output.pid, output.line.parse()?))
}

/// Reads until all workers have ended.
fn drain(output: &Receiver<OutputLine>) -> Result<()> {
    loop {
        match output.recv_timeout(TIMEOUT) {
            Ok(_) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(()),
            Err(timeout) => return Err(timeout.into()),
        }
    }
}

fn of_tasks(url: &str, wanted: usize) -> Result<Measurement> {
    store::two_workers()?.block_on(async {
        let locks = FencedLocker::connect(url).await?;
        let count = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for task in 0..WAITERS {
            tasks.spawn(run_cycles(task, locks.clone(), Arc::clone(&count), wanted));
        }
        let mut holds = Vec::new();
        while let Some(own) = tasks.join_next().await {
            holds.extend(own??);
        }
        Ok(holds::measurement(holds, WARM_UP))
    })
}

async fn run_cycles(
    task: u32,
    locks: FencedLocker,
    count: Arc<AtomicUsize>,
    wanted: usize,
) -> Result<Vec<(u32, Hold)>> {
    let mut holds = Vec::new();
    while count.fetch_add(1, Ordering::Relaxed) < wanted {
        holds.push((task, holds::hold_lock(&locks).await?));
    }
    Ok(holds)
}

pub(crate) fn idle_question(args: &Args) -> Result<Question> {
    let asks = "CPU of each of 16 processes that wait for a lock while nothing happens";
    let mut question = Question::new(args, "idle", asks)?.compared_with(BY_FLOCK, 3);
    let length = Duration::from_secs(if args.quick { 2 } else { 10 });
    let [flocked, local] = targets(&question.folder);
    question.add(BY_FLOCK, move || idle(&flocked, length));
    question.add("local, 16 processes", move || idle(&local, length));
    Ok(question)
}

/// Holds the lock ourselves while the others wait.
fn idle(target: &str, length: Duration) -> Result<Measurement> {
    store::two_workers()?.block_on(async {
        match Target::open(target).await? {
            Target::Flock(file) => {
                file.lock()?;
                idle_meanwhile(target, length).await
            }
            Target::Lock(locks) => {
                let guard = locks.acquire(holds::NAME).await?;
                let measurement = idle_meanwhile(target, length).await?;
                guard.release().await?;
                Ok(measurement)
            }
        }
    })
}

async fn idle_meanwhile(target: &str, length: Duration) -> Result<Measurement> {
    let (workers, output) = start("wait", target)?;
    for _ in &workers {
        output.recv_timeout(TIMEOUT)?;
    }
    // Each worker reports just before it starts to wait.
    clock::sleep(Duration::from_secs(1)).await;
    let before = cpu_seconds(&workers)?;
    clock::sleep(length).await;
    let used = cpu_seconds(&workers)?.into_iter().zip(before).map(|(after, before)| after - before);
    let percent = used.map(|seconds| 100.0 * seconds / length.as_secs_f64()).collect();
    Ok(Measurement::default().figure("CPU of one waiter", "%", percent))
}

fn cpu_seconds(workers: &[Worker]) -> Result<Vec<f64>> {
    workers.iter().map(|worker| process::cpu_seconds(worker.pid())).collect()
}
