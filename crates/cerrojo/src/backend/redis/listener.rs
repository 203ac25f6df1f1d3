//! Passes the server's push messages to the waiters of this process.

use std::sync::Arc;

use redis::{PushInfo, PushKind, Value};

use crate::spi::waiters::Waiters;

pub(crate) fn listener(waiters: &Arc<Waiters>) -> Listener {
    let waiters = Arc::downgrade(waiters);
    Arc::new(move |info| {
        if let Some(waiters) = waiters.upgrade() {
            receive(&waiters, &info);
        }
    })
}

fn receive(waiters: &Waiters, info: &PushInfo) {
    match (&info.kind, info.data.as_slice()) {
        // Notifications may have been lost.
        (PushKind::Disconnection, _) => waiters.wake_all(),
        (PushKind::Message, [_channel, Value::BulkString(message)]) => waiters.dispatch(message),
        _ => {}
    }
}

/// Handles the server's push messages. Must not block.
pub(crate) type Listener = Arc<dyn Fn(PushInfo) + Send + Sync>;
