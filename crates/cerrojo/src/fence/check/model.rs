//! Every order in which the accesses of five holders can reach one fence, with the real check and with wrong ones.
//!
//! Any holder may have been overtaken, so any access may come at any time. A holder that is refused stops. The resource is right
//! if each holder sees what it would see had all come in the order of their tokens.

use std::collections::BTreeSet;

use super::*;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    SharedRead,
    ExclusiveRead,
    Write,
}

/// What the holders of tokens 1 to 5 do: a writer, two readers, a writer that downgrades, and a reader beside it.
const HOLDERS: [&[Step]; 5] = [
    &[Step::ExclusiveRead, Step::Write],
    &[Step::SharedRead, Step::SharedRead],
    &[Step::SharedRead, Step::SharedRead],
    &[Step::Write, Step::SharedRead],
    &[Step::SharedRead, Step::SharedRead],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// A reader was refused, though no newer exclusive holder had come.
    ReaderRefusedByReader,
    /// An exclusive holder was refused, though no newer holder had come.
    NewestRefused,
    /// An overtaken writer changed what a newer holder had seen or written.
    LateWrite,
    /// An overtaken holder saw what a newer one had written.
    LateRead,
}

/// How a fence treats a reader: whether it passes.
type Rule = fn(&mut Fence, PresentedToken) -> bool;

#[derive(Clone, Copy, Default)]
struct World {
    fence: Fence,
    /// The next step of each holder.
    next: [usize; HOLDERS.len()],
    /// The greatest tokens that have passed, counted apart from the fence.
    any: u64,
    exclusive: u64,
    /// The token whose write the resource holds.
    value: u64,
}

impl World {
    fn access(&mut self, rule: Rule, number: u64, step: Step) -> (bool, Option<Fault>) {
        let token = PresentedToken::try_from(number).unwrap();
        let passes = match step {
            Step::SharedRead => rule(&mut self.fence, token),
            Step::ExclusiveRead | Step::Write => self.fence.admit(token).is_ok(),
        };
        let fault = self.fault(number, step, passes);
        if passes {
            self.record(number, step);
        }
        (passes, fault)
    }

    fn fault(&self, number: u64, step: Step, passes: bool) -> Option<Fault> {
        match (step, passes) {
            (Step::SharedRead, false) => {
                (self.exclusive <= number).then_some(Fault::ReaderRefusedByReader)
            }
            (_, false) => (self.any <= number).then_some(Fault::NewestRefused),
            (Step::Write, true) => (self.any > number).then_some(Fault::LateWrite),
            (_, true) => (self.value > number).then_some(Fault::LateRead),
        }
    }

    fn record(&mut self, number: u64, step: Step) {
        self.any = self.any.max(number);
        if step != Step::SharedRead {
            self.exclusive = self.exclusive.max(number);
        }
        if step == Step::Write {
            self.value = number;
        }
    }

    fn explore(self, rule: Rule, faults: &mut BTreeSet<Fault>) {
        for ((holder, steps), number) in HOLDERS.iter().enumerate().zip(1..) {
            let Some(step) = steps.get(self.next[holder]) else { continue };
            let mut world = self;
            let (passes, fault) = world.access(rule, number, *step);
            world.next[holder] = if passes { self.next[holder] + 1 } else { steps.len() };
            faults.extend(fault);
            world.explore(rule, faults);
        }
    }
}

fn faults_of(rule: Rule) -> Vec<Fault> {
    let mut faults = BTreeSet::new();
    World::default().explore(rule, &mut faults);
    faults.into_iter().collect()
}

// Proves: fence
#[test]
fn in_every_order_readers_pass_together_and_nothing_late_passes() {
    assert_eq!(faults_of(|fence, token| fence.admit_read(token).is_ok()), []);
}

#[test]
fn with_one_number_for_both_readers_refuse_each_other() {
    let faults = faults_of(|fence, token| fence.admit(token).is_ok());
    assert_eq!(faults, [Fault::ReaderRefusedByReader]);
}

#[test]
fn with_reads_that_leave_no_mark_an_overtaken_writer_changes_what_a_reader_saw() {
    let faults = faults_of(|fence, token| { *fence }.admit_read(token).is_ok());
    assert_eq!(faults, [Fault::LateWrite]);
}

#[test]
fn with_reads_that_are_not_checked_an_overtaken_reader_sees_a_newer_write() {
    let faults = faults_of(|fence, token| matches!(fence.admit_read(token), Ok(()) | Err(_)));
    assert_eq!(faults, [Fault::LateRead]);
}
