//! The logs of servers that only one case uses. They are gone before the verdict, so their logs are read as they go.

use std::{cell::RefCell, fs, io, ops::Deref, path::Path};

#[derive(Debug, Default)]
pub(super) struct Logs(RefCell<Vec<(String, String)>>);

/// A server that leaves its log behind.
#[derive(Debug)]
pub(crate) struct Logged<'a, S> {
    server: S,
    name: String,
    read: fn(&S) -> io::Result<String>,
    logs: &'a Logs,
}

impl Logs {
    pub(super) fn of<S>(
        &self,
        name: &str,
        server: S,
        read: fn(&S) -> io::Result<String>,
    ) -> Logged<'_, S> {
        Logged { server, name: name.to_owned(), read, logs: self }
    }

    pub(super) fn save(&self, folder: &Path) -> io::Result<()> {
        let save =
            |(name, log): &(String, String)| fs::write(folder.join(format!("{name}.log")), log);
        self.0.borrow().iter().try_for_each(save)
    }
}

impl<S> Deref for Logged<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.server
    }
}

impl<S> Drop for Logged<'_, S> {
    fn drop(&mut self) {
        let log = (self.read)(&self.server).unwrap_or_else(|error| error.to_string());
        self.logs.0.borrow_mut().push((self.name.clone(), log));
    }
}
