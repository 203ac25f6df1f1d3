//! The lab's own calls to a store, from code that blocks. No history records them.

use std::{io, time::Duration};

use cerrojo::{AnyLocker, Deadline, ErrorKind, clock};

/// Runs a call to its end. A wrong URL or setting gives [`io::ErrorKind::InvalidInput`].
pub(crate) fn block_on<T>(call: impl Future<Output = cerrojo::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(call).map_err(|error| match error.kind() {
        ErrorKind::Invalid => io::Error::new(io::ErrorKind::InvalidInput, error),
        _ => io::Error::other(error),
    })
}

/// How long a step may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The lock that shows whether the store grants.
const PROBE: &str = "cerrojo-lab-probe";

/// Creates the store.
pub(super) fn init(url: &str) -> io::Result<()> {
    block_on(cerrojo::init_store(url, &[])).map(drop)
}

/// Waits until the store grants a lock. It may refuse for as long as `grace`.
pub(super) fn await_grant(url: &str, grace: Duration) -> io::Result<()> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the store grants no lock");
    block_on(async { Ok(clock::within(grace + LIMIT, probe(url)).await) })?
        .map_err(late)?
        .map_err(io::Error::other)
}

async fn probe(url: &str) -> cerrojo::Result<()> {
    let locks = AnyLocker::connect(url).await?;
    let guard = locks.acquire(PROBE).ttl(Duration::from_secs(1)).await?;
    // A lease that is not given back ends by itself, and nobody waits for it.
    drop(guard.release().await);
    drop(locks.close(Deadline::after(Duration::from_secs(1))).await);
    Ok(())
}
