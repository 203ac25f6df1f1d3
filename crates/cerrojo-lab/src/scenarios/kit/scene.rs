//! An attempt whose history has begun.

use std::{cell::RefCell, io, time::Duration};

use super::{case::Case, expectation::Fact};
use crate::{
    interrupt,
    stage::{PATIENCE, Stage},
};

#[derive(Debug)]
pub(crate) struct Scene<'a> {
    pub(crate) stage: &'a Stage,
    pub(crate) case: Case,
    pub(crate) ttl: Duration,
    pub(crate) lock_name: &'a str,
    pub(super) facts: &'a RefCell<Vec<Fact>>,
}

impl Scene<'_> {
    pub(crate) fn step(&self, text: impl Into<String>) -> io::Result<()> {
        self.stage.step(text)
    }

    /// Notes a fact without which the case has not gone as expected.
    pub(crate) fn expect(&self, text: impl Into<String>, is_so: bool) {
        self.facts.borrow_mut().push(Fact { text: text.into(), is_so });
    }

    /// The same for a fact that takes time. Returns whether it came about.
    pub(crate) fn expect_soon(
        &self,
        text: &str,
        look: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<bool> {
        let is_so = comes_about(self.patience(), look)?;
        self.expect(text, is_so);
        Ok(is_so)
    }

    /// Waits for something that the next step needs.
    pub(crate) fn await_that(
        &self,
        what: &str,
        mut look: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<()> {
        interrupt::await_that(what, self.patience(), || Ok(look()?.then_some(())))
    }

    /// No step waits for more than a few TTLs.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE + 3 * self.ttl
    }
}

/// Whether `look` says yes within `limit`.
pub(crate) fn comes_about(
    limit: Duration,
    mut look: impl FnMut() -> io::Result<bool>,
) -> io::Result<bool> {
    let end = cerrojo::Deadline::after(limit);
    interrupt::await_that("a last look", limit * 2, || {
        let is_last = end.has_passed();
        look().map(|is_so| (is_so || is_last).then_some(is_so))
    })
}
