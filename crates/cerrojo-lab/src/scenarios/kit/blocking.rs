//! Calls of the library that prepare a case. No history has them.

use std::io;

pub(crate) fn block_on<T>(call: impl Future<Output = cerrojo::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(call).map_err(io::Error::other)
}
