//! The holder's identity as the stores keep it.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::{Activity, Identity};

/// Separates the label from the activity in the short form. It is an escaped semicolon, and no JSON writer escapes a
/// semicolon in a user's label.
const MARK: &str = r"\u003b ";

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
    /// How often the entry has changed its session. A process that held the entry before a move does not remove it.
    #[serde(default, skip_serializing_if = "is_none")]
    pub(crate) moves: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    activity: Option<String>,
    /// When a waiter came, in milliseconds since 1970 by its wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) since_ms: Option<u64>,
    /// An operator has removed the waiter. The entry is also `broken`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dismissed: bool,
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

    pub(crate) fn activity(&self) -> Option<Activity> {
        Activity::from_stored(self.activity.as_deref()?)
    }

    pub(crate) fn with_activity(self, activity: Option<&Activity>) -> Self {
        Self { activity: activity.map(Activity::to_stored), ..self }
    }

    /// The note of a request that may wait.
    #[cfg(any(feature = "etcd", feature = "zookeeper"))]
    pub(crate) fn of_waiter(identity: &Identity) -> Self {
        Self { since_ms: Some(crate::clock::wall_micros() / 1_000), ..Self::new(identity) }
    }

    /// A waiter's stored note, with the mark that makes it leave. `None`: this waiter would not notice the mark.
    pub(crate) fn dismissing(bytes: &[u8]) -> Option<Self> {
        let note = Self::read(bytes).filter(|note| note.since_ms.is_some())?;
        Some(Self { broken: true, dismissed: true, ..note })
    }

    pub(crate) fn is_dismissal(bytes: &[u8]) -> bool {
        Self::read(bytes).is_some_and(|note| note.dismissed)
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

/// The short form with an activity. Earlier releases read no fourth element, so the activity is appended to the label.
pub(crate) fn to_array_with(identity: &Identity, activity: Option<&Activity>) -> String {
    let Some(activity) = activity else { return to_array(identity) };
    let label = Some(identity.label.clone().unwrap_or_default());
    let array = to_array(&Identity { label, ..identity.clone() });
    let activity = serde_json::to_string(&activity.to_stored()).unwrap_or_default();
    let (before, behind) = (array.strip_suffix("\"]"), activity.strip_prefix('"'));
    format!("{}{MARK}{}]", before.unwrap_or_default(), behind.unwrap_or_default())
}

/// A malformed text gives an empty identity.
pub(crate) fn from_array(text: &str) -> (Identity, Option<Activity>) {
    let read = |text: &str| {
        serde_json::from_str(text).map(|(host, pid, label)| Identity { host, pid, label })
    };
    // A user's backslash can make a false mark. The text before such a mark is not a complete JSON string.
    let marked = text.match_indices(MARK).find_map(|(at, _)| {
        let identity = read(&format!("{}\"]", text.get(..at)?)).ok()?;
        let [activity]: [String; 1] =
            serde_json::from_str(&format!("[\"{}", text.get(at + MARK.len()..)?)).ok()?;
        let label = identity.label.filter(|label| !label.is_empty());
        Some((Identity { label, ..identity }, Activity::from_stored(&activity)))
    });
    marked.unwrap_or_else(|| (read(text).unwrap_or_default(), None))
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
    fn no_label_passes_for_an_activity() {
        let awaits = Activity::Awaits(r#"b\u003b "]"#.parse().unwrap());
        for label in
            [None, Some("deploy"), Some("; waits for b"), Some(r"\u003b waits for b"), Some(r"\")]
        {
            let identity = Identity {
                host: Some(r"\u003b ".to_owned()),
                pid: None,
                label: label.map(str::to_owned),
            };
            for activity in [None, Some(awaits.clone()), Some(Activity::Ended { kept_until_ms: 7 })]
            {
                let text = to_array_with(&identity, activity.as_ref());
                assert_eq!(from_array(&text), (identity.clone(), activity), "{text}");
            }
        }
    }

    #[test]
    fn an_earlier_release_reads_the_activity_as_a_part_of_the_label() {
        let identity = Identity { label: Some("deploy".to_owned()), ..Identity::default() };
        let text = to_array_with(&identity, Some(&Activity::Awaits("b".parse().unwrap())));
        let (_, _, label): ((), (), String) = serde_json::from_str(&text).unwrap();
        assert_eq!(label, "deploy; waits for b");
    }

    #[test]
    fn foreign_content_is_no_note() {
        for text in ["", "192.0.2.1", "[]", "7"] {
            assert_eq!(Note::read(text.as_bytes()), None);
        }
    }
}
