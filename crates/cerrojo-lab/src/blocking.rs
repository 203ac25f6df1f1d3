//! The lab's own calls to a store, from code that blocks. No history has them.

use std::io;

use cerrojo::ErrorKind;

/// A wrong URL or setting is [`io::ErrorKind::InvalidInput`].
pub(crate) fn block_on<T>(call: impl Future<Output = cerrojo::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(call).map_err(|error| match error.kind() {
        ErrorKind::Invalid => io::Error::new(io::ErrorKind::InvalidInput, error),
        _ => io::Error::other(error),
    })
}
