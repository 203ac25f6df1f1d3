//! An answer of the server, and the checks that most tests make of it.

use std::collections::BTreeSet;

use serde_json::Value;

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn new(head: &str, body: &str) -> Self {
        let status = head.split_whitespace().nth(1).and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("no status line: {head:?}"));
        Self { status, head: head.to_owned(), body: body.to_owned() }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// The body of an answer that must be a success.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        let seen = (self.status, self.header("content-type"));
        assert_eq!(seen, (200, Some("application/json")), "{self:?}");
        serde_json::from_str(&self.body).unwrap()
    }

    /// The body of an answer that must be this error.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16, kind: &str) -> Value {
        let seen = (self.status, self.header("content-type"));
        assert_eq!(seen, (status, Some("application/problem+json")), "{self:?}");
        let problem: Value = serde_json::from_str(&self.body).unwrap();
        assert!(problem["status"] == status && problem["kind"] == kind, "{problem}");
        assert!(!text(&problem["title"]).is_empty() && !text(&problem["detail"]).is_empty());
        problem
    }

    /// It must be `invalid`, and its `detail` must have the word.
    #[track_caller]
    pub(crate) fn invalid(&self, status: u16, word: &str) {
        let problem = self.problem(status, "invalid");
        assert!(text(&problem["detail"]).contains(word), "`{word}` is not in {problem}");
    }
}

#[track_caller]
pub(crate) fn text(value: &Value) -> &str {
    let Some(text) = value.as_str() else { panic!("{value} is no text") };
    text
}

/// The object has these fields and no others.
#[track_caller]
pub(crate) fn assert_fields(object: &Value, names: &str) {
    let found: BTreeSet<_> = object.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(found, names.split_whitespace().collect());
}
