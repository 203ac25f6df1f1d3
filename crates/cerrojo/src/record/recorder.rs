//! Makes lockers that record.

use std::{io, path::Path, sync::Arc};

use super::{Access, OpenAccess, Recorded, file::HistoryFile};
use crate::{AnyLocker, Erased, Locker, Options, Result, Token, spi::Backend};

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
        Recorded { backend, file: Arc::clone(&self.0) }
    }

    fn witnessed(&self, options: Options) -> Options {
        Options { witness: Some(Arc::clone(&self.0) as _), ..options }
    }
}
