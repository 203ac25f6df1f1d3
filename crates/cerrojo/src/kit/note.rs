//! The holder's identity as the stores keep it.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::Identity;

/// The JSON that a store keeps with an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    host: Option<String>,
    pid: Option<u32>,
    label: Option<String>,
    /// Renewals are refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) broken: bool,
    /// The entry was exclusive, and is a reader's now. Its key or name still says what it asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) downgraded: bool,
    /// The fencing token, if this entry has replaced another one and so has a new number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<NonZeroU64>,
    /// The TTL of the entry's session, for stores that do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_ms: Option<u64>,
    /// How often the entry has changed its session. An earlier keeper does not remove a moved entry.
    #[serde(default, skip_serializing_if = "is_none")]
    pub(crate) moves: u32,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "as serde wants it")]
fn is_none(moves: &u32) -> bool {
    *moves == 0
}

impl Note {
    pub(crate) fn new(identity: &Identity) -> Self {
        let Identity { host, pid, label } = identity.clone();
        Self { host, pid, label, ..Self::default() }
    }

    pub(crate) fn identity(&self) -> Identity {
        let Self { host, pid, label, .. } = self.clone();
        Identity { host, pid, label }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // Texts and numbers always have a JSON form.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// None for an entry that another program made.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The short form that PostgreSQL and Redis store: `[host, pid, label]`.
pub(crate) fn to_array(Identity { host, pid, label }: &Identity) -> String {
    serde_json::to_string(&(host, pid, label)).unwrap_or_default()
}

/// A malformed text gives an empty identity.
pub(crate) fn from_array(text: &str) -> Identity {
    let (host, pid, label) = serde_json::from_str(text).unwrap_or_default();
    Identity { host, pid, label }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_as_it_was_written() {
        let identity = Identity { host: Some("h\"".to_owned()), pid: Some(7), label: None };
        let mut note = Note::new(&identity);
        assert_eq!(
            String::from_utf8(note.to_bytes()).unwrap(),
            r#"{"host":"h\"","pid":7,"label":null}"#
        );
        (note.broken, note.token, note.moves) = (true, NonZeroU64::new(5), 2);
        note.downgraded = true;
        let read = Note::read(&note.to_bytes()).unwrap();
        assert_eq!((read.identity(), read), (identity, note));
    }

    #[test]
    fn foreign_content_is_no_note() {
        for text in ["", "192.0.2.1", "[]", "7"] {
            assert_eq!(Note::read(text.as_bytes()), None);
        }
    }
}
