//! A harness behind a pointer, so that one list holds harnesses of several types.

use std::process::ExitCode;

use cerrojo::conformance::{self, Harness};
use libtest_mimic::Trial;

pub trait SetUp {
    fn name(&self) -> String;
    fn child_main(&self) -> Option<ExitCode>;
    fn tests(&self) -> Vec<Trial>;
    fn left_out(&self) -> String;
}

impl<H: Harness> SetUp for H {
    fn name(&self) -> String {
        Harness::name(self)
    }

    fn child_main(&self) -> Option<ExitCode> {
        conformance::child_main(self)
    }

    fn tests(&self) -> Vec<Trial> {
        conformance::trials(self)
    }

    fn left_out(&self) -> String {
        conformance::left_out(self)
    }
}
