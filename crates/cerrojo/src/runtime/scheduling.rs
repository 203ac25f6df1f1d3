//! A workaround for the LIFO slot of Tokio's workers.

use tokio::runtime::{Handle, RuntimeFlavor};

/// To be called after a task was woken or spawned from a task of the user's.
///
/// A worker keeps the task that it woke last in a slot from which other workers cannot steal, even if the running task blocks.
/// Spawning an empty task pushes the woken one out of that slot.
pub(crate) fn evict_lifo_slot() {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
    {
        drop(runtime.spawn(async {}));
    }
}
