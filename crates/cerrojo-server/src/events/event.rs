//! What a listener is sent.

use axum::body::Bytes;
use cerrojo::{HolderInfo, LockName, Share};
use serde_json::json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Granted,
    Downgraded,
    Released,
    /// The holder stays for now.
    Broken,
    BrokenAndFreed,
    Expired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    ThisServer,
    Listing,
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) name: LockName,
    /// As a server-sent event.
    pub(crate) text: Bytes,
}

impl Change {
    pub(super) fn frees(self) -> bool {
        matches!(self, Self::Released | Self::BrokenAndFreed | Self::Expired)
    }
}

impl Event {
    /// `share` is the holder's, if it is known.
    pub(super) fn new(
        change: Change,
        holder: &HolderInfo,
        share: Option<Share>,
        source: Source,
    ) -> Self {
        let (event, reason) = match change {
            Change::Granted => ("granted", None),
            Change::Downgraded => ("downgraded", None),
            Change::Released => ("released", None),
            Change::Broken | Change::BrokenAndFreed => ("lost", Some("broken")),
            Change::Expired => ("lost", Some("expired")),
        };
        let data = json!({
            "name": holder.name.as_str(),
            "owner": holder.owner,
            "share": share.map(|share| share.to_string()),
            "token": holder.token.map(|token| token.to_string()),
            "host": holder.identity.host,
            "pid": holder.identity.pid,
            "label": holder.identity.label,
            "reason": reason,
            "exact": source == Source::ThisServer,
        });
        Self { name: holder.name.clone(), text: format!("event: {event}\ndata: {data}\n\n").into() }
    }
}
