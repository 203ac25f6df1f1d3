//! A client and its rights.

use std::sync::Arc;

use cerrojo::LockName;
use serde::{Deserialize, Serialize};

use crate::protocol::Problem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Right {
    Acquire,
    Look,
    Break,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) name: Arc<str>,
    pub(crate) rights: Vec<Right>,
    /// Sorted, and none begins with another.
    pub(crate) prefixes: Vec<String>,
}

impl Client {
    pub(crate) fn new(name: Arc<str>, rights: Vec<Right>, mut prefixes: Vec<String>) -> Self {
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        Self { name, rights, prefixes }
    }

    pub(crate) fn with_all_rights(name: Arc<str>) -> Self {
        Self::new(name, vec![Right::Acquire, Right::Look, Right::Break], vec![String::new()])
    }

    pub(crate) fn may(&self, right: Right, name: &str) -> bool {
        self.rights.contains(&right) && self.prefixes.iter().any(|it| name.starts_with(it.as_str()))
    }

    pub(crate) fn check_right(&self, right: Right) -> Result<(), Problem> {
        let word = match right {
            _ if self.rights.contains(&right) => return Ok(()),
            Right::Acquire => "acquire",
            Right::Look => "look",
            Right::Break => "break",
        };
        Err(Problem::forbidden(format!("the client `{}` lacks the right `{word}`", self.name)))
    }

    pub(crate) fn check(&self, right: Right, name: &LockName) -> Result<(), Problem> {
        self.check_right(right)?;
        match self.may(right, name.as_str()) {
            true => Ok(()),
            false => Err(self.outside(&format!("`{name}`"))),
        }
    }

    pub(crate) fn check_all_names(&self, right: Right) -> Result<(), Problem> {
        self.check_right(right)?;
        if self.may(right, "") { Ok(()) } else { Err(self.outside("all names")) }
    }

    fn outside(&self, what: &str) -> Problem {
        let Self { name, prefixes, .. } = self;
        Problem::forbidden(format!(
            "the client `{name}` may not use {what}: its prefixes are {prefixes:?}"
        ))
    }

    /// The prefixes of the names that start with `wanted` and that this client may use, in order.
    pub(crate) fn prefixes_within<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a str> {
        self.prefixes.iter().filter_map(move |own| match own.starts_with(wanted) {
            true => Some(own.as_str()),
            false => wanted.starts_with(own.as_str()).then_some(wanted),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_covers_each_allowed_name_once() {
        let prefixes = ["b/", "a/x", "a/", "b/"].map(str::to_owned).to_vec();
        let client = Client::new("c".into(), vec![Right::Look], prefixes);
        let within = |wanted| client.prefixes_within(wanted).collect::<Vec<_>>();
        assert_eq!(within(""), ["a/", "b/"]);
        assert_eq!(within("a"), ["a/"]);
        assert_eq!(within("a/xy"), ["a/xy"]);
        assert!(within("c").is_empty());
    }
}
