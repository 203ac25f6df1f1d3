//! What has to be known of how Tokio runs tasks.

use tokio::runtime::{Handle, RuntimeFlavor};

/// To be called after a task was woken or spawned from a task of the user's.
///
/// A worker keeps the task that was woken last to itself, also when the one that runs goes on for long. Another task behind it sets it free.
pub(crate) fn let_others_take_it() {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
    {
        drop(runtime.spawn(async {}));
    }
}
