//! The names of a request for several names.

use std::collections::HashSet;

use super::arguments::Arguments;
use crate::{Error, ErrorKind, IntoLockName, LockName, Result, Wait};

/// The most names of one request.
const NAMES_MAX: usize = 1_000;

/// At least one name, and each only once.
#[derive(Debug)]
pub(super) struct NameList {
    names: Vec<LockName>,
    /// These get one attempt, whatever the request's wait.
    only_tried: HashSet<LockName>,
}

impl NameList {
    /// In the caller's order.
    pub(super) fn of(given: impl IntoIterator<Item: IntoLockName>) -> Result<Self> {
        let (mut names, mut seen) = (Vec::new(), HashSet::new());
        for name in given {
            let name = name.into_lock_name()?;
            names.extend(seen.insert(name.clone()).then_some(name));
            if names.len() > NAMES_MAX {
                let message =
                    format!("one request has at most {NAMES_MAX} names, this one has more");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        if names.is_empty() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "there is no name to acquire: give at least one",
            ));
        }
        Ok(Self { names, only_tried: HashSet::new() })
    }

    /// In the one order that all clients use for a set: by their bytes.
    pub(super) fn ordered(given: impl IntoIterator<Item: IntoLockName>) -> Result<Self> {
        let mut list = Self::of(given)?;
        list.names.sort_unstable();
        Ok(list)
    }

    pub(super) fn only_trying(
        mut self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> Result<Self> {
        for name in names {
            self.only_tried.insert(name.into_lock_name()?);
        }
        Ok(self)
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, LockName> {
        self.names.iter()
    }

    pub(super) fn arguments_for(&self, name: &LockName, arguments: &Arguments) -> Arguments {
        let wait = if self.only_tried.contains(name) { Wait::No } else { arguments.wait };
        Arguments { wait, ..arguments.clone() }
    }
}

/// The setters of a builder that has a field `names`.
macro_rules! name_setters {
    () => {
        /// Never waits for these of the names. Use it for a name of which the caller has a share through another locker or
        /// process: whoever keeps the request out may be waiting for that share.
        pub fn without_waiting_for(
            mut self,
            names: impl IntoIterator<Item: $crate::IntoLockName>,
        ) -> Self {
            self.names = self.names.and_then(|list| list.only_trying(names));
            self
        }
    };
}

pub(super) use name_setters;
