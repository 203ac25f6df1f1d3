//! Steps with their times.

use std::{
    panic::resume_unwind,
    thread,
    time::{Duration, Instant},
};

use crate::process::Outcome;

/// The steps done so far.
#[derive(Default)]
pub(crate) struct Steps(Vec<Done>);

struct Done {
    what: String,
    took: Duration,
    outcome: Outcome,
}

impl Steps {
    /// Does one step and says how long it took. After a step that failed no other is done.
    pub(crate) fn step(
        &mut self,
        what: impl Into<String>,
        work: impl FnOnce() -> Outcome,
    ) -> &mut Self {
        if self.failed().next().is_some() { self } else { self.step_anyway(what, work) }
    }

    /// Starts a step, does `others` meanwhile, and then awaits it. Its time is that of the wait.
    pub(crate) fn step_after(
        &mut self,
        what: impl Into<String>,
        work: impl FnOnce() -> Outcome + Send,
        others: impl FnOnce(&mut Self),
    ) -> &mut Self {
        if self.failed().next().is_none() {
            thread::scope(|scope| {
                let work = scope.spawn(work);
                others(self);
                self.step_anyway(what, || work.join().unwrap_or_else(|panic| resume_unwind(panic)));
            });
        }
        self
    }

    /// Does one step whether or not another has failed, and says how long it took.
    pub(crate) fn step_anyway(
        &mut self,
        what: impl Into<String>,
        work: impl FnOnce() -> Outcome,
    ) -> &mut Self {
        let what = what.into();
        println!("\n== {what}");
        let start = now();
        let outcome = work();
        let done = Done { what, took: start.elapsed(), outcome };
        println!("== {}", done.line());
        self.0.push(done);
        self
    }

    /// Prints the table of all steps; the error names those that failed.
    pub(crate) fn finish(&mut self) -> Outcome {
        println!("\n{}", self.table());
        let failures: Vec<_> = self.failed().collect();
        if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
    }

    fn failed(&self) -> impl Iterator<Item = String> {
        let why = |done: &Done| Some(format!("{}: {}", done.what, done.outcome.as_ref().err()?));
        self.0.iter().filter_map(why)
    }

    fn table(&self) -> String {
        self.0.iter().map(|done| done.line() + "\n").collect()
    }
}

impl Done {
    fn line(&self) -> String {
        let outcome = if self.outcome.is_ok() { "ok" } else { "FAILED" };
        format!("{:<44} {:>8.1} s  {outcome}", self.what, self.took.as_secs_f64())
    }
}

/// Does `aside` during `work`, and returns the results of both. It fails if either does.
pub(crate) fn side_by_side<A: Send, T>(
    aside: impl FnOnce() -> Result<A, String> + Send,
    work: impl FnOnce() -> Result<T, String>,
) -> Result<(A, T), String> {
    thread::scope(|scope| {
        let (aside, result) = (scope.spawn(aside), work());
        Ok((aside.join().unwrap_or_else(|panic| resume_unwind(panic))?, result?))
    })
}

#[allow(clippy::disallowed_methods, reason = "shown to people; nothing is decided by it")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_done_after_a_failure() {
        let mut steps = Steps::default();
        let mut third = false;
        steps.step("one", || Ok(())).step("two", || Err("broken".to_owned())).step("three", || {
            third = true;
            Ok(())
        });
        assert!(steps.table().contains("FAILED"));
        assert_eq!(steps.finish(), Err("two: broken".to_owned()));
        assert!(!third);
    }

    #[test]
    fn a_later_good_step_hides_no_failure() {
        let mut steps = Steps::default();
        steps.step_anyway("one", || Err("broken".to_owned())).step_anyway("two", || Ok(()));
        assert_eq!(steps.table().lines().count(), 2);
        assert_eq!(steps.finish(), Err("one: broken".to_owned()));
    }

    #[test]
    fn work_fails_with_what_is_done_beside_it() {
        assert_eq!(side_by_side(|| Ok(()), || Ok(1)), Ok(((), 1)));
        assert_eq!(side_by_side::<(), _>(|| Err("aside".into()), || Ok(1)), Err("aside".into()));
    }

    #[test]
    fn a_step_that_runs_beside_others_fails_after_them() {
        let (send, receive) = std::sync::mpsc::channel();
        let mut steps = Steps::default();
        let work = move || Err(receive.recv().unwrap());
        steps.step_after("two", work, |steps| {
            steps.step("one", || send.send("broken".to_owned()).map_err(|error| error.to_string()));
        });
        assert!(steps.table().starts_with("one"));
        assert_eq!(steps.finish(), Err("two: broken".to_owned()));
    }

    #[test]
    fn all_good_steps_are_good() {
        assert_eq!(Steps::default().step("one", || Ok(())).finish(), Ok(()));
    }
}
