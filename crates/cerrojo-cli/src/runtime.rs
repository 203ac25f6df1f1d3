//! The async runtime of this program's processes.

use std::{io, os::fd::AsFd};

use tokio::runtime::{Builder, Runtime};

/// More files than the runtime opens when it starts and when it first catches signals.
const RUNTIME_FILES: usize = 8;

/// One thread is enough, because the guardian, a separate process, terminates the command on time.
pub(crate) fn start() -> io::Result<Runtime> {
    check_free_files()?;
    Builder::new_current_thread().enable_all().build()
}

/// A thread for each core.
#[cfg(feature = "serve")]
pub(crate) fn start_for_server() -> io::Result<Runtime> {
    check_free_files()?;
    Builder::new_multi_thread().enable_all().build()
}

/// Tokio panics when it runs out of descriptors.
fn check_free_files() -> io::Result<()> {
    let files: io::Result<Vec<_>> =
        (0..RUNTIME_FILES).map(|_| io::stderr().as_fd().try_clone_to_owned()).collect();
    files.map(drop)
}
