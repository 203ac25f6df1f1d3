//! The messages between a background holder and its parent.

use serde::{Deserialize, Serialize};

use crate::{
    args::{AcquireArgs, LockArgs},
    output::Output,
};

/// The lock that a background holder must acquire and keep.
#[derive(Deserialize, Serialize)]
pub(crate) struct HoldOrder {
    pub(super) store: String,
    pub(super) name: String,
    pub(super) share: String,
    pub(super) ttl_ms: u64,
    pub(super) lock_args: LockArgs,
    pub(super) pid: i32,
    pub(super) output: Output,
}

/// The result of the background holder's acquisition.
#[derive(Deserialize, Serialize)]
pub(crate) enum Answer {
    /// A line for stdout.
    Granted(String),
    Refused {
        code: u8,
        /// A line for stderr, unless conflicts are hidden.
        why: Option<String>,
    },
}

impl HoldOrder {
    pub(crate) fn new(args: AcquireArgs, pid: i32, store: &str, output: Output) -> Self {
        Self {
            store: store.to_owned(),
            name: args.name.to_string(),
            share: args.share.get().to_string(),
            ttl_ms: crate::output::millis(args.ttl.get()),
            lock_args: args.lock_args,
            pid,
            output,
        }
    }
}
