//! The cases of one harness, as tests.

use libtest_mimic::Trial;

use crate::{
    cases::{self, Case},
    harness::{Failure, Harness},
    site::Site,
};

/// The suite for one fence.
#[derive(Clone, Debug)]
pub struct Suite<H> {
    harness: H,
    rounds: u32,
}

impl<H: Harness> Suite<H> {
    /// With one round, in which a case takes a few seconds.
    pub fn of(harness: H) -> Self {
        Self { harness, rounds: 1 }
    }

    /// How many times the 16 processes meet their kills and the storage's restart; at least once.
    #[must_use]
    pub fn repeating_faults(self, rounds: u32) -> Self {
        Self { rounds: rounds.max(1), ..self }
    }

    /// One test for each case that the harness supports, named `harness::case`.
    pub fn trials(&self) -> Vec<Trial> {
        let test = |case: &'static Case| {
            let suite = self.clone();
            let name = format!("{}::{}", self.harness.name(), case.name);
            Trial::test(name, move || Ok(suite.run(case.name)?))
        };
        cases::ALL.iter().filter(|case| self.supports(case)).map(test).collect()
    }

    /// A table of the cases that [`Suite::trials`] leaves out, and of the capability that each needs.
    #[must_use]
    pub fn left_out(&self) -> String {
        let row = |case: &Case| {
            let needs = format!("{:?}", case.needs.filter(|_| !self.supports(case))?);
            Some(format!("left out: {:<16} needs {needs:<16} {}\n", self.harness.name(), case.name))
        };
        cases::ALL.iter().filter_map(row).collect()
    }

    /// Runs the case of this name on a fresh storage, and judges it.
    ///
    /// # Errors
    ///
    /// What the judge or the case has found, and the file in which the history is kept.
    pub fn run(&self, case: &str) -> Result<(), Failure> {
        let case = cases::ALL.iter().find(|known| known.name == case).ok_or("no such case")?;
        let mut site =
            Site::new(self.harness.name(), Box::new(self.harness.fresh()?), self.rounds)?;
        let own = (case.play)(&mut site);
        site.judge(own)
    }

    fn supports(&self, case: &Case) -> bool {
        case.needs.is_none_or(|needs| self.harness.capabilities().contains(&needs))
    }
}
