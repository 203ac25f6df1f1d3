//! What clients and the storage say to each other, as JSON lines.

use serde::{Deserialize, Serialize};

use crate::history::Nanos;

/// A counter, as one holder addresses it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Counter {
    pub(crate) name: String,
    /// Without a token, the access skips the fence.
    pub(crate) token: Option<u64>,
    /// Whether the holder only reads, and has others beside it.
    #[serde(default)]
    pub(crate) is_shared: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) client: String,
    pub(super) sent_ns: Nanos,
    pub(super) counter: Counter,
    /// For a write: the value that the client has read. The new value is one more. The storage does not compare it.
    pub(super) after: Option<u64>,
}

/// The counter's value after the access; `None` if the fence refused the token.
pub(super) type Reply = Option<u64>;
