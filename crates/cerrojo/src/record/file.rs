//! The lines of a history, and the file that takes them.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use serde::Serialize;

use crate::{ErrorKind, LockName, OwnerId, Result, Share, clock::Instant, keeper::status::Witness};

/// A history, as one client appends to it.
#[derive(Debug)]
pub(super) struct HistoryFile {
    file: File,
    client: String,
    /// The process that opened the file. A forked child has the same calls in its memory, and must not write under the same
    /// name.
    process: u32,
    calls: AtomicU64,
    /// The first write that failed.
    failure: OnceLock<(io::ErrorKind, String)>,
}

/// The fields that only some events have.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Fields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) op: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) share: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ttl_ms: Option<u128>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) from_ns: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) until_ns: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) why: Option<String>,
}

impl Fields {
    /// The fields that name one acquisition. Half of the owner id tells owners apart, and gives nobody the right to act as one.
    pub(super) fn of(name: &LockName, owner: OwnerId) -> Self {
        Self { owner: Some(half(owner)), ..Self::named(name) }
    }

    pub(super) fn named(name: &(impl ToString + ?Sized)) -> Self {
        Self { name: Some(name.to_string()), ..Self::default() }
    }
}

pub(super) fn half(owner: OwnerId) -> String {
    start_of(&owner.to_hex())
}

/// At most half of an owner id.
pub(super) fn start_of(owner: &str) -> String {
    owner.chars().take(16).collect()
}

/// The field `share`, which an exclusive hold leaves out.
pub(super) fn unless_exclusive(share: Share) -> Option<String> {
    (!share.is_exclusive()).then(|| share.to_string())
}

#[derive(Serialize)]
struct Line<'a> {
    event: &'a str,
    at_ns: u64,
    client: &'a str,
    #[serde(flatten)]
    fields: Fields,
}

impl HistoryFile {
    pub(super) fn append_to(path: &Path, client: String) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(path).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot open the history {path:?}: {error}"))
        })?;
        let process = std::process::id();
        Ok(Self { file, client, process, calls: AtomicU64::new(1), failure: OnceLock::new() })
    }

    /// Records that a call is about to be sent.
    pub(super) fn ask(self: &Arc<Self>, op: &'static str, fields: Fields) -> OpenCall {
        let id = self.calls.fetch_add(1, Ordering::Relaxed);
        self.add("ask", Instant::now(), Fields { id: Some(id), op: Some(op), ..fields });
        OpenCall { file: Arc::clone(self), id: Some(id) }
    }

    /// Records an event that takes no time.
    pub(super) fn note(&self, event: &str, fields: Fields) {
        self.add(event, Instant::now(), fields);
    }

    pub(super) fn died(&self, client: &str) {
        let at_ns = Instant::now().as_nanos();
        self.write(&Line { event: "died", at_ns, client, fields: Fields::default() });
    }

    pub(super) fn check(&self) -> io::Result<()> {
        let Some((kind, why)) = self.failure.get() else { return Ok(()) };
        Err(io::Error::new(*kind, format!("the history lacks events, so do not judge it: {why}")))
    }

    fn add(&self, event: &str, at: Instant, fields: Fields) {
        self.write(&Line { event, at_ns: at.as_nanos(), client: &self.client, fields });
    }

    /// One write for each line, so that the lines of several processes do not mix.
    fn write(&self, line: &Line<'_>) {
        if std::process::id() != self.process {
            return;
        }
        let text = serde_json::to_string(line).map_err(io::Error::from);
        let written = text.and_then(|text| (&self.file).write_all((text + "\n").as_bytes()));
        if let Err(error) = written
            && self.failure.set((error.kind(), error.to_string())).is_ok()
        {
            tell!(warn, %error, "the history cannot be written");
        }
    }
}

impl Witness for HistoryFile {
    fn sees(&self, name: &LockName, owner: OwnerId, now: Instant, valid_until: Option<Instant>) {
        let event = if valid_until.is_some() { "sure" } else { "done" };
        let until_ns = valid_until.map(Instant::as_nanos);
        self.add(event, now, Fields { until_ns, ..Fields::of(name, owner) });
    }
}

/// A call without an answer yet. Dropping it records that its outcome is unknown.
#[derive(Debug)]
pub(super) struct OpenCall {
    file: Arc<HistoryFile>,
    /// `None` once the call has its answer.
    id: Option<u64>,
}

impl OpenCall {
    pub(super) fn answer(&mut self, outcome: &'static str, fields: Fields) {
        if let id @ Some(_) = self.id.take() {
            let fields = Fields { id, outcome: Some(outcome), ..fields };
            self.file.add("answer", Instant::now(), fields);
        }
    }

    /// Records a store's result, and passes it on.
    pub(super) fn end<T>(
        mut self,
        result: Result<T>,
        tell: impl FnOnce(&T) -> Fields,
    ) -> Result<T> {
        match &result {
            Ok(value) => self.answer("ok", tell(value)),
            Err(error) => {
                let outcome = if error.kind() == ErrorKind::Lost { "refused" } else { "unknown" };
                self.answer(outcome, Fields { why: Some(error.to_string()), ..Fields::default() });
            }
        }
        result
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.answer("unknown", Fields::default());
    }
}
