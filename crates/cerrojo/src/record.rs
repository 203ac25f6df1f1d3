//! Writes a history of what lockers ask, hear and believe. `cerrojo-lab check FILE` judges it.
//!
//! Use it in tests. Each event is one blocking write to the file, which slows every call.
//!
//! ```
//! use cerrojo::{Options, record::{Access, Recorder}};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let file = folder.path().join("history.jsonl");
//! // All processes of one machine may share the file. Each needs a name of its own.
//! let recorder = Recorder::append_to(&file, "worker-1")?;
//! let locks = recorder.connect("memory:", Options::default()).await?.into_fenced()?;
//! let guard = locks.acquire("counter").await?;
//!
//! let write = recorder.begin(Access::write("counter", 6).replaces(5).token(guard.token()));
//! // ... the write itself ...
//! write.admitted();
//!
//! guard.release().await?;
//! recorder.check()?;
//! # assert_eq!(std::fs::read_to_string(file)?.lines().count(), 8);
//! # Ok(())
//! # }
//! ```
//!
//! The crate `cerrojo-judge` describes the file. The file has only the first half of each owner id, which gives nobody the right
//! to renew or release.
//!
//! Calls are recorded at the backend, and beliefs in the keeper. A belief that was computed from the answers would test that
//! computation, and not the guard.

mod backend;
mod file;

use std::{fmt::Display, io, path::Path, sync::Arc};

use crate::{
    AnyLocker, Erased, Locker, Options, Result, Token, spi::Backend,
    values::presented::PresentedToken,
};
pub use backend::{Recorded, RecordedLease};
use file::{Fields, HistoryFile, OpenCall};

/// Records one client. Cheap to clone; clones are the same client.
#[derive(Clone, Debug)]
pub struct Recorder(Arc<HistoryFile>);

impl Recorder {
    /// Adds to the history in `file`, and creates it if it is missing. `client` is a name that no other recorder of this
    /// history has.
    ///
    /// All clients must run on one machine, since they share its clock. In a forked child, the parent's recorder writes
    /// nothing.
    ///
    /// # Errors
    ///
    /// When the file cannot be opened.
    pub fn append_to(file: impl AsRef<Path>, client: impl Into<String>) -> io::Result<Self> {
        HistoryFile::append_to(file.as_ref(), client.into()).map(Arc::new).map(Self)
    }

    /// As [`connect`](crate::connect), also for errors and cancel safety, but the locker records.
    pub async fn connect(&self, url: &str, options: Options) -> Result<AnyLocker> {
        Ok(match crate::connect(url, options.clone()).await? {
            AnyLocker::Fenced(locker) => AnyLocker::Fenced(self.erased(&locker, options)),
            AnyLocker::Approximate(locker) => AnyLocker::Approximate(self.erased(&locker, options)),
        })
    }

    /// As [`Locker::with_options`], but the locker records.
    pub fn locker<B: Backend>(&self, backend: B, options: Options) -> Locker<Recorded<B>> {
        Locker::with_options(self.recorded(Arc::new(backend)), self.witnessed(options))
    }

    /// Records an access to a resource. Call it before the access is sent.
    pub fn begin(&self, access: Access) -> OpenAccess {
        OpenAccess(self.0.ask(access.op, access.fields))
    }

    /// Records the end of another client, which a test is about to kill. Stop that process with SIGSTOP first.
    pub fn died(&self, client: &str) {
        self.0.died(client);
    }

    /// Whether all events so far are in the file. A write that fails never fails a lock.
    ///
    /// # Errors
    ///
    /// The first write that failed.
    pub fn check(&self) -> io::Result<()> {
        self.0.check()
    }

    fn erased<T: Token>(&self, locker: &Locker<Erased<T>>, options: Options) -> Locker<Erased<T>> {
        let backend = Erased::new(self.recorded(locker.shared_backend()));
        Locker::with_options(backend, self.witnessed(options))
    }

    fn recorded<B>(&self, backend: Arc<B>) -> Recorded<B> {
        Recorded::new(backend, &self.0)
    }

    fn witnessed(&self, options: Options) -> Options {
        Options { witness: Some(Arc::clone(&self.0) as _), ..options }
    }
}

/// An access that is about to be sent. Hand it to [`Recorder::begin`]. Values are compared as text.
#[must_use]
#[derive(Clone, Debug)]
pub struct Access {
    op: &'static str,
    fields: Fields,
}

impl Access {
    /// A read of `resource`.
    pub fn read(resource: &str) -> Self {
        Self { op: "read", fields: Fields::named(resource) }
    }

    /// A write of `value` to `resource`.
    pub fn write(resource: &str, value: impl Display) -> Self {
        let fields = Fields { value: Some(value.to_string()), ..Fields::named(resource) };
        Self { op: "write", fields }
    }

    /// An addition of `text` to the end of `resource`.
    pub fn append(resource: &str, text: impl Display) -> Self {
        Self { op: "append", ..Self::write(resource, text) }
    }

    /// Sets the token that the access presents.
    pub fn token(mut self, token: impl Into<PresentedToken>) -> Self {
        self.fields.token = Some(token.into().to_string());
        self
    }

    /// The value from which the written one was computed. Without it, the judge cannot see a lost update.
    pub fn replaces(mut self, value: impl Display) -> Self {
        self.fields.replaces = Some(value.to_string());
        self
    }
}

/// An access that has no answer yet. Dropping it records that its outcome is unknown.
#[must_use = "dropping it records an unknown outcome"]
#[derive(Debug)]
pub struct OpenAccess(OpenCall);

impl OpenAccess {
    /// The read was admitted, and returned `value`.
    pub fn returned(mut self, value: impl Display) {
        self.0.answer("ok", Fields { value: Some(value.to_string()), ..Fields::default() });
    }

    /// The write was admitted.
    pub fn admitted(mut self) {
        self.0.answer("ok", Fields::default());
    }

    /// The write was conditional, and did nothing: the value was not the one of [`Access::replaces`].
    pub fn conflicted(mut self) {
        self.0.answer("conflict", Fields::default());
    }

    /// The resource refused the access, and nothing changed.
    pub fn refused(mut self) {
        self.0.answer("refused", Fields::default());
    }
}
