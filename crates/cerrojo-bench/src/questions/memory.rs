//! The memory of a held lock and of a waiter.

use std::{path::Path, process::Command, sync::mpsc, time::Duration};

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    process::Worker,
    store::Store,
};

/// A worker that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn of_locks(args: &Args) -> Result<Question> {
    let asks = "resident memory of one process that holds many locks, for each";
    let mut question = Question::new(args, "memory", asks)?;
    let count = if args.quick { 1_000 } else { 5_000 };
    for store in args.stores() {
        let builds = question.builds_with(store, args.libraries()?);
        for (at, build) in builds.iter().enumerate() {
            let others = builds.iter().skip(1).filter(|_| at == 0).map(|it| it.name("Cerrojo"));
            let (folder, worker) = (question.folder.path().to_owned(), build.path.clone());
            question.add_in(store.name(), build.name("Cerrojo"), others.collect(), move || {
                let running = store.start(&folder)?;
                let output = output_of(&worker, &["hold-many"], &running.url(), count)?;
                let bytes = output.split(' ').next().unwrap_or_default().parse()?;
                Ok(Measurement::default().figure("a held lock", "bytes", vec![bytes]))
            });
        }
    }
    Ok(question)
}

pub(super) fn of_waiters(args: &Args) -> Result<Question> {
    let asks = "resident memory of one process that waits for many locks, for each";
    let mut question = Question::new(args, "memory-waiters", asks)?;
    let count = if args.quick { 1_000 } else { 10_000 };
    // Two lockers on `memory` share no locks.
    for store in args.stores().filter(|store| *store != Store::Memory) {
        let (folder, worker) = (question.folder.path().to_owned(), std::env::current_exe()?);
        question.add(store.name(), move || {
            let bytes = output_of(&worker, &["wait-many"], &store.start(&folder)?.url(), count)?;
            Ok(Measurement::default().figure("a waiter", "bytes", vec![bytes.parse()?]))
        });
    }
    Ok(question)
}

/// Runs the role in a new process, so that no earlier work affects its memory.
pub(super) fn output_of(worker: &Path, role: &[&str], url: &str, count: u32) -> Result<String> {
    let (sender, output) = mpsc::channel();
    let _worker =
        Worker::spawn(Command::new(worker).args(role).arg(url).arg(count.to_string()), sender)?;
    Ok(output.recv_timeout(TIMEOUT)?.line)
}
