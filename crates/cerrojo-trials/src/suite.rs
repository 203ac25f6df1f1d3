//! Runs the conformance suite on the set-ups of one store.

mod namespace;
mod selection;
mod set_up;
mod twin;

use std::process::ExitCode;

use cerrojo::{
    conformance::Harness,
    spi::{Backend, Lease},
};
use libtest_mimic::Arguments;

pub use self::{
    namespace::{Namespace, broken},
    selection::Difference,
};
use self::{
    set_up::SetUp,
    twin::{Twin, TwinToken},
};
use crate::{
    theme::{self, Theme, needing},
    trial::is_long,
};

/// The set-ups of one store. The main one passes every case, and a variant the cases that its [`Difference`] can affect.
#[must_use]
pub struct Suite {
    parts: Vec<Part>,
    needs: Vec<&'static str>,
    at_once: usize,
}

struct Part {
    set_up: Box<dyn SetUp>,
    /// `None` runs every case.
    difference: Option<Difference>,
    needs: Vec<&'static str>,
}

impl Suite {
    /// The main set-up and its erased twin. Their cases are ignored if a program of `needs` is not installed.
    pub fn new<H: Harness<Backend: Backend<Lease: Lease<Token: TwinToken>>>>(
        main: &H,
        needs: &[&'static str],
    ) -> Self {
        let suite = Self { parts: Vec::new(), needs: needs.to_vec(), at_once: 12 };
        suite.add(Box::new(main.clone()), None).add(Twin::of(main), Some(Difference::Erased))
    }

    /// The reference model. Its twin passes every case too. Without a server, many more cases can run at once.
    pub fn reference<H: Harness<Backend: Backend<Lease: Lease<Token: TwinToken>>>>(
        main: &H,
    ) -> Self {
        let suite = Self { parts: Vec::new(), needs: Vec::new(), at_once: 32 };
        suite.add(Box::new(main.clone()), None).add(Twin::of(main), None)
    }

    pub fn variant(self, harness: &impl Harness, difference: Difference) -> Self {
        self.add(Box::new(harness.clone()), Some(difference))
    }

    pub fn further_variants_need(mut self, program: &'static str) -> Self {
        self.needs.push(program);
        self
    }

    fn add(mut self, set_up: Box<dyn SetUp>, difference: Option<Difference>) -> Self {
        self.parts.push(Part { set_up, difference, needs: self.needs.clone() });
        self
    }

    /// Runs the suite and then the other themes. In a child process of a case it plays that child instead.
    pub fn run_with(self, others: fn() -> Vec<Theme>) -> ExitCode {
        if let Some(code) = self.parts.iter().find_map(|part| part.set_up.child_main()) {
            return code;
        }
        theme::run(self.themes().into_iter().chain(others()))
    }

    fn themes(self) -> [Theme; 2] {
        let arguments = Arguments::from_args();
        let (mut all, mut left_out) = (Vec::new(), String::new());
        for Part { set_up, difference, needs } in self.parts {
            let mut trials = set_up.trials();
            selection::check_words(&trials, &set_up.left_out());
            left_out += &set_up.left_out();
            if let Some(difference) = difference.filter(|_| !is_long()) {
                left_out += &difference.select(&set_up.name(), &mut trials);
            }
            all.extend(needing(&needs, trials));
        }
        if arguments.filter.is_none_or(|filter| filter == "[suite]") {
            eprint!("{left_out}");
        }
        // One case with a thousand tasks or 16 processes keeps a small machine busy.
        let (crowds, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|trial| {
            ["::a_thousand_", "_16_processes_"].iter().any(|word| trial.name().contains(word))
        });
        [Theme::new("suite", others, self.at_once), Theme::new("crowds", crowds, 1)]
    }
}
