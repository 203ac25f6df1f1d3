//! The requests and the CPU of the waiters in a store's queue, while nothing happens.

use std::time::Duration;

use cerrojo::{AnyLocker, LockName, Options, OwnerOrigin, Ttl, Wait, clock, spi::Request};

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length},
    process::own_cpu_seconds,
    store::{self, Running, Store},
};

const LOCKERS: usize = 20;
const WAITERS_EACH: usize = 10;
/// A new waiter asks more often.
const SETTLING_MS: u64 = 10_000;
const LENGTH_MS: u64 = 30_000;

pub(super) fn question(args: &Args) -> Result<Question> {
    let asks = "200 waiters of 20 lockers in the queue of one held lock, while nothing happens";
    let mut question = Question::new(args, "idle-waiters", asks)?;
    let times = (length(args, SETTLING_MS), length(args, LENGTH_MS));
    for store in args.stores().filter(|store| *store != Store::Memory) {
        let folder = question.folder.path().to_owned();
        question.add(store.name(), move || {
            let running = store.start(&folder)?;
            store::two_workers()?.block_on(measure(&running, times))
        });
    }
    Ok(question)
}

async fn measure(store: &Running, (settling, length): (Duration, Duration)) -> Result<Measurement> {
    let url = &store.url();
    let name: LockName = "bench".parse()?;
    let holder = cerrojo::connect(url, Options::default()).await?;
    let guard = holder.acquire(&name).await?;
    for _ in 0..LOCKERS {
        let locker = cerrojo::connect(url, Options::default()).await?;
        (0..WAITERS_EACH).for_each(|_| drop(tokio::spawn(wait(locker.clone(), name.clone()))));
    }
    clock::sleep(settling).await;
    let before = (store.requests()?, own_cpu_seconds()?);
    clock::sleep(length).await;
    let percent = 100.0 * (own_cpu_seconds()? - before.1) / length.as_secs_f64();
    let requests = store.requests()?.zip(before.0);
    let per_second = requests.map(|(after, before)| (after - before) / length.as_secs_f64());
    let waiting = holder.waiters(&name).await?.len();
    guard.detach().await?;
    if waiting != LOCKERS * WAITERS_EACH {
        return Err(format!("only {waiting} are in the queue").into());
    }
    Ok(Measurement::default().figure("CPU of all", "%", vec![percent]).figure(
        "requests",
        "1/s",
        Vec::from_iter(per_second),
    ))
}

/// Waits as a lock server does, because the tasks of one locker would count as one waiter.
pub(super) async fn wait(locker: AnyLocker, name: LockName) {
    let request = Request::new(name, Ttl::default()).with_wait(Wait::Forever);
    drop(locker.acquire_for(request, OwnerOrigin::New).await);
}
