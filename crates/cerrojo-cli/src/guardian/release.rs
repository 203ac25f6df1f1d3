//! What is left to do when the runner is gone and the command too: the lock is given back.

use std::{fs::File, process::ExitCode, time::Duration};

use cerrojo::{ErrorKind, Instant, OwnerId, clock};
use rustix::stdio::dup2_stderr;

use super::message::Lease;
use crate::{background::close_inherited, exit::Failure, stderr, store};

/// Between tries, at first and at most.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// How long what was said may take to be read before it is given up.
const SAYING_LIMIT: Duration = Duration::from_secs(1);

/// By the owner id, since the runner's guard died with it. It is the one thing that the guardian has a runtime for.
pub(super) fn give_back(lease: &Lease, at: Option<Instant>) -> ExitCode {
    let name = &lease.name;
    complain(&format!("the runner of `{name}` is gone, and now its command is gone too"));
    // Whatever of it stays open, the lock is to be given back.
    drop(close_inherited());
    match release(lease, at) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&format!("`{name}` could not be given back, its TTL frees it: {error}"))
        }
    }
}

fn release(lease: &Lease, at: Option<Instant>) -> Result<(), Failure> {
    let runtime = crate::runtime().map_err(|error| Failure::system("cannot start", error))?;
    let released = runtime.block_on(async {
        if let Some(at) = at {
            clock::sleep_until(at).await;
        }
        ask_until_it_ends(lease).await
    });
    runtime.shutdown_background();
    released
}

/// While the store does not answer, the lock stands for the rest of its TTL, which may be hours.
async fn ask_until_it_ends(lease: &Lease) -> Result<(), Failure> {
    let mut pause = PAUSE.0;
    loop {
        let error = match ask(lease).await {
            Err(error) if may_pass(&error) && Instant::now() < lease.valid_until() => error,
            answer => return answer,
        };
        complain(&format!(
            "`{}` could not be given back yet: this goes on in the background until its TTL ends: {error}",
            lease.name
        ));
        be_silent();
        clock::sleep(pause.min(lease.valid_until().remaining())).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

async fn ask(lease: &Lease) -> Result<(), Failure> {
    if !cerrojo::store_exists(&lease.store)? {
        // It was removed, and the lock with it.
        return Ok(());
    }
    let name = lease.name.parse().map_err(cerrojo::Error::from)?;
    let owner = OwnerId::from_bytes(lease.owner);
    match store::connect(&lease.store).await?.release(&name, owner).await {
        // It was not held any more: that is as good.
        Err(error) if error.kind() == ErrorKind::Lost => Ok(()),
        released => Ok(released?),
    }
}

fn may_pass(failure: &Failure) -> bool {
    let kind = failure.store_error().map(cerrojo::Error::kind);
    matches!(kind, Some(ErrorKind::Unavailable | ErrorKind::Indeterminate))
}

/// Whoever reads the command's output, as cron and ssh do, waits until nobody has it open.
pub(super) fn be_silent() {
    stderr::await_written(SAYING_LIMIT);
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = dup2_stderr(&null);
    }
}

/// Waits for nobody: the lock is still to be given back.
pub(super) fn complain(message: &str) -> ExitCode {
    stderr::say(&format!("cerrojo: {message}"));
    ExitCode::FAILURE
}
