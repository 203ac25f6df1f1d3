//! The lock names of one request.

use std::collections::BTreeSet;

use cerrojo::{AnyGuard, Guards, LockName};

/// The most names of one `run`. They all fit into one message to the guardian.
pub(crate) const NAMES_MAX: usize = 100;

/// At least one name, in the user's order. A name may occur twice, and is then locked once.
#[derive(Debug)]
pub(crate) struct Names {
    first: LockName,
    more: Vec<LockName>,
    /// Whether any one of them will do.
    is_choice: bool,
}

impl Names {
    /// `None` if there is no name.
    pub(crate) fn of(mut names: impl Iterator<Item = LockName>) -> Option<Self> {
        Some(Self { first: names.next()?, more: names.collect(), is_choice: false })
    }

    /// Makes the names a choice, of which any one will do.
    pub(crate) fn into_choice(self) -> Self {
        Self { is_choice: true, ..self }
    }

    pub(crate) fn is_choice(&self) -> bool {
        self.is_choice
    }

    /// The names that were granted: all of a set, or one of a choice.
    pub(crate) fn held(&self, held: &Guards<AnyGuard>) -> Self {
        let mut names = self.iter().filter(|name| held.get(*name).is_some()).cloned();
        let first = names.next().unwrap_or_else(|| self.first.clone());
        Self {
            first,
            more: if self.is_choice { Vec::new() } else { names.collect() },
            is_choice: false,
        }
    }

    pub(crate) fn first(&self) -> &LockName {
        &self.first
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &LockName> {
        std::iter::once(&self.first).chain(&self.more)
    }

    /// Each name once, in the order in which the locks are taken.
    pub(crate) fn distinct(&self) -> Vec<&LockName> {
        self.iter().collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn are_several(&self) -> bool {
        self.more.iter().any(|name| *name != self.first)
    }

    /// The names in backquotes, with a word such as `and` between them.
    pub(crate) fn joined(&self, word: &str) -> String {
        let quoted: Vec<_> = self.distinct().iter().map(|name| format!("`{name}`")).collect();
        quoted.join(&format!(" {word} "))
    }
}

impl From<&LockName> for Names {
    fn from(name: &LockName) -> Self {
        Self { first: name.clone(), more: Vec::new(), is_choice: false }
    }
}
