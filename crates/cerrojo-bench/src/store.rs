//! The URL of a local store, and the runtimes that measurements run on.

use std::path::Path;

use tokio::runtime::{Builder, Runtime};

use crate::Result;

pub(crate) fn local_url(folder: &Path) -> String {
    format!("local:{}", folder.display())
}

/// A runtime on the calling thread alone.
pub(crate) fn one_thread() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// A runtime of two workers, as on a small machine.
pub(crate) fn two_workers() -> Result<Runtime> {
    Ok(Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}
