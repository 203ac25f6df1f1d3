//! Wrong fences, which the suite must find.

use std::{fs, process::ExitCode};

use cerrojo::FencedGuard;
use cerrojo_fence_suite::{Client, Failure, Harness, Rejection, Storage, Suite};
use cerrojo_tests::Group;
use libtest_mimic::{Failed, Trial};

use super::{
    files::{Folder, OfStateFile},
    set_up::{ALL, SetUp},
};

const LATE_WRITE: &str = "a_read_by_34_refuses_the_late_write_of_33";
const STOPPED: &str = "a_client_stopped_between_check_and_act_harms_nobody";
const CROWD: &str = "sixteen_processes_outlast_kills_and_restarts";

const READS_UNCHECKED: SetUp<Folder, ReadsUnchecked> = SetUp {
    name: "reads-unchecked",
    can: ALL,
    fresh: Folder::new,
    open: |path| Box::pin(async move { Ok(ReadsUnchecked(OfStateFile(path.into()))) }),
};
const TWO_STEPS: SetUp<Folder, TwoSteps> = SetUp {
    name: "two-steps",
    can: ALL,
    fresh: Folder::new,
    open: |path| Box::pin(async move { Ok(TwoSteps(OfStateFile(path.into()))) }),
};
const FORGETS_FENCE: SetUp<Forgets<true>, OfStateFile> = forgets("forgets-fence");
const FORGETS_VALUE: SetUp<Forgets<false>, OfStateFile> = forgets("forgets-value");

const fn forgets<const FENCE: bool>(name: &'static str) -> SetUp<Forgets<FENCE>, OfStateFile> {
    SetUp {
        name,
        can: ALL,
        fresh: || Folder::new().map(Forgets),
        open: |path| Box::pin(async move { Ok(OfStateFile(path.into())) }),
    }
}

pub(super) fn child_main() -> Option<ExitCode> {
    use cerrojo_fence_suite::child_main as client;
    let first = client(&READS_UNCHECKED).or_else(|| client(&TWO_STEPS));
    first.or_else(|| client(&FORGETS_FENCE)).or_else(|| client(&FORGETS_VALUE))
}

pub(super) fn group() -> Group {
    let tests = [
        Trial::test("reads_that_leave_no_mark_are_found", || {
            judge_finds(READS_UNCHECKED, LATE_WRITE)
        }),
        Trial::test("check_and_act_in_two_steps_are_found", || judge_finds(TWO_STEPS, STOPPED)),
        Trial::test("a_fence_that_a_restart_loses_is_found", || {
            judge_finds(FORGETS_FENCE, LATE_WRITE)
        }),
        Trial::test("a_write_that_a_restart_loses_is_found", || judge_finds(FORGETS_VALUE, CROWD)),
    ];
    Group::waiting("planted", tests)
}

/// On a busy machine, a run can miss the moment at which the fault shows.
fn judge_finds(harness: impl Harness, case: &str) -> Result<(), Failed> {
    let suite = Suite::of(harness);
    let found = (0..20).find_map(|_| suite.run(case).err()).ok_or("the suite passes")?.to_string();
    let (_, history) = found.split_once("The history is in ").ok_or(&found)?;
    assert!(found.starts_with("the judge: client-"), "{found}");
    Ok(fs::remove_file(history)?)
}

struct ReadsUnchecked(OfStateFile);

impl Client for ReadsUnchecked {
    async fn read(&mut self, _: &FencedGuard) -> Result<String, Rejection> {
        Ok(fs::read_to_string(&self.0.0)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        self.0.write(guard, value, checked).await
    }
}

struct TwoSteps(OfStateFile);

impl Client for TwoSteps {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        self.0.read(guard).await
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        self.0.admit(guard).await?;
        checked();
        self.0.replace(&value)
    }
}

/// A restart loses the fence, or the value.
struct Forgets<const FENCE: bool>(Folder);

impl<const FENCE: bool> Storage for Forgets<FENCE> {
    fn address(&self) -> String {
        self.0.address()
    }

    fn restart(&mut self) -> Result<(), Failure> {
        if FENCE { self.0.lose_state() } else { Ok(fs::write(self.address(), "older")?) }
    }
}
