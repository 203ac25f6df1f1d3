//! The guardian's last job: releases the locks after the runner and the command are gone.

use std::{fs::File, process::ExitCode, time::Duration};

use cerrojo::{AnyLocker, ErrorKind, Instant, OwnerId, clock};
use rustix::stdio::dup2_stderr;

use super::message::{Assignment, Locks};
use crate::{exit::Failure, reexec::close_inherited, stderr, store};

/// The first and the longest pause between retries.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// How long to wait for stderr to be flushed.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// Releases by owner id, since the guard died with the runner. Only this step of the guardian needs a runtime.
pub(super) fn run(assignment: &Assignment, at: Option<Instant>) -> ExitCode {
    let mut left = assignment.locks.clone();
    let names = quoted(&left);
    print_error(&format!("the runner of {names} is gone, and now its command is gone too"));
    // The release goes ahead even if descriptors stay open.
    drop(close_inherited());
    match release(assignment, &mut left, at) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => print_error(&format!(
            "{} could not be released, and expires with its TTL: {error}",
            quoted(&left)
        )),
    }
}

fn quoted(locks: &Locks) -> String {
    locks.iter().map(|(name, _)| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn release(assignment: &Assignment, left: &mut Locks, at: Option<Instant>) -> Result<(), Failure> {
    let runtime =
        crate::runtime::start().map_err(|error| Failure::system("cannot start", error))?;
    let released = runtime.block_on(async {
        if let Some(at) = at {
            clock::sleep_until(at).await;
        }
        retry_until_expiry(assignment, left).await
    });
    runtime.shutdown_background();
    released
}

/// Retries until the validity ends. Without a release the lock stays held for the rest of its TTL, which may be hours.
async fn retry_until_expiry(assignment: &Assignment, left: &mut Locks) -> Result<(), Failure> {
    let mut pause = PAUSE.0;
    loop {
        let error = match try_release(&assignment.store, left).await {
            Err(error) if is_transient(&error) && Instant::now() < assignment.valid_until() => {
                error
            }
            answer => return answer,
        };
        print_error(&format!(
            "{} could not be released yet: retrying in the background until its TTL ends: {error}",
            quoted(left)
        ));
        close_stderr();
        clock::sleep(pause.min(assignment.valid_until().remaining())).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

/// Removes each lock from `left` once it is released. The last name goes first, as in the runner.
async fn try_release(url: &str, left: &mut Locks) -> Result<(), Failure> {
    if !cerrojo::store_exists(url)? {
        // The store was removed, and the locks with it.
        return Ok(());
    }
    let (store, mut outcome) = (store::connect(url).await?, Ok(()));
    for lock in left.clone().iter().rev() {
        match release_one(&store, &lock.0, OwnerId::from_bytes(lock.1)).await {
            Ok(()) => left.retain(|other| other != lock),
            // The other names may be on servers that answer.
            Err(error) => outcome = outcome.and(Err(error.into())),
        }
    }
    outcome
}

async fn release_one(store: &AnyLocker, name: &str, owner: OwnerId) -> cerrojo::Result<()> {
    match store.release(&name.parse()?, owner).await {
        // The lock was no longer held, so there is nothing to release.
        Err(error) if error.kind() == ErrorKind::Lost => Ok(()),
        released => released,
    }
}

fn is_transient(failure: &Failure) -> bool {
    failure.store_error().is_some_and(store::is_outage)
}

/// Redirects stderr to /dev/null. A reader of the command's output, such as cron or ssh, waits until all writers have
/// closed it.
pub(super) fn close_stderr() {
    stderr::flush_blocking(FLUSH_LIMIT);
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = dup2_stderr(&null);
    }
}

/// Does not block, because the lock must still be released.
pub(super) fn print_error(message: &str) -> ExitCode {
    stderr::print(&format!("cerrojo: {message}"));
    ExitCode::FAILURE
}
