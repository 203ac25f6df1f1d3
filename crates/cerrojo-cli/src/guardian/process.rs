//! The guardian's process. It starts the launcher, terminates the command on time, and releases the locks if the runner cannot.
//!
//! While the command runs, one thread waits for the runner, the command and the clock. It never waits for the store.

use std::{
    ffi::{CStr, OsString},
    io,
    process::ExitCode,
    time::Duration,
};

use cerrojo::{AnyLocker, ErrorKind, Instant, OwnerId, clock};

use super::{
    launcher,
    message::{Assignment, Locks, Order, Report},
    termination::{Step, Termination},
};
use crate::{
    exit::Failure,
    stderr, store,
    system::{self, Change, Channel, End, Family, Signal, Status},
};

/// The first argument of the guardian. The lock's name and the command's words follow.
pub(super) const ARGUMENT: &str = "--guardian-of";
/// Differs from the program's name, so that on Linux the guardian survives a kill of `cerrojo` by name and can terminate the
/// command.
const NAME: &CStr = c"lock-guardian";

/// The first and the longest pause between retries.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// How long to wait for stderr to be flushed.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

struct Guardian {
    /// None: the runner is gone.
    runner: Option<Channel>,
    /// The launcher, and then the command with its descendants.
    family: Family,
    /// The launcher starts the command only while this is open.
    permission: Option<End>,
    /// How the command's first process has ended.
    status: Option<Status>,
    /// Whether the termination had begun before that.
    was_terminated: bool,
    /// Whether the runner was told that the command is gone.
    has_reported: bool,
    /// Set once the lock is held.
    assignment: Option<(Assignment, Termination)>,
    /// The earliest instant for the release, after the command is gone.
    release_at: Option<Instant>,
}

/// Arguments: the lock's name, the command. It inherits its channel to the runner, and the launcher's.
pub(super) fn main(words: &[OsString]) -> ExitCode {
    match Guardian::start(words).and_then(Guardian::run) {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some((assignment, at))) => release_locks(&assignment, at),
        Err(error) => fail(&format!("the guardian cannot continue: {error}")),
    }
}

impl Guardian {
    fn start(words: &[OsString]) -> io::Result<Self> {
        system::become_guardian(NAME)?;
        let [runner, launchers_runner] = system::inherited_ends()?;
        let (permission, launchers_permission) = system::pair()?;
        let words = [&[std::process::id().to_string().into()], words].concat();
        let (family, [runner, permission]) = Family::start(
            ((launcher::ARGUMENT, launcher::main), &words),
            [launchers_runner, launchers_permission],
            [runner, permission],
        )?;
        let runner = Channel::new(runner)?;
        match runner.send(&Report::Started { group: family.leader() }) {
            // The runner is gone already. The main loop notices that first.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            sent => sent?,
        }
        Ok(Self {
            runner: Some(runner),
            family,
            permission: Some(permission),
            status: None,
            was_terminated: false,
            has_reported: false,
            assignment: None,
            release_at: None,
        })
    }

    /// Runs until the command is gone. If the guardian must release the locks, returns them and the earliest instant
    /// for the release.
    fn run(mut self) -> io::Result<Option<(Assignment, Option<Instant>)>> {
        loop {
            self.add_suspend_time();
            self.receive_orders();
            while let Some(change) = self.family.next_change() {
                self.note(change);
            }
            if let Some(status) = self.status {
                if self.has_more_to_end() { self.clean_up() } else { self.report_end(status) }
            }
            if self.has_reported && (self.runner.is_none() || self.assignment.is_none()) {
                return Ok(self.assignment.map(|(assignment, _)| (assignment, self.release_at)));
            }
            self.tick();
            let termination = self.termination();
            let (due, is_running) = (termination.and_then(Termination::due), termination.is_some());
            self.family.wait(self.runner.as_ref(), due, is_running)?;
        }
    }

    fn receive_orders(&mut self) {
        while let Some(runner) = &self.runner {
            match runner.try_receive() {
                Ok(Some(order)) => self.handle(order),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Ok(None) | Err(_) => self.runner_gone(),
            }
        }
    }

    fn handle(&mut self, order: Order) {
        match (order, &mut self.assignment) {
            (Order::Assign(assignment), _) => {
                let termination = Termination::of(&assignment);
                self.assignment = Some((assignment, termination));
            }
            (Order::Renewed { valid_until_ns, suspended_ns }, Some((assignment, termination))) => {
                assignment.valid_until_ns = valid_until_ns;
                termination.renewed(Instant::from_nanos(valid_until_ns));
                termination.set_suspended(suspended_ns.map(Duration::from_nanos));
            }
            (Order::Lost, _) => self.begin_termination(),
            (Order::Signal(signal), _) => {
                Signal::from_named_raw(signal)
                    .into_iter()
                    .for_each(|signal| self.family.forward(signal));
            }
            (Order::Settled, _) => self.assignment = None,
            (Order::Release { at_ns }, _) => {
                close_stderr();
                self.release_at = Some(Instant::from_nanos(at_ns));
                self.runner = None;
            }
            (Order::Renewed { .. }, None) => {}
        }
    }

    /// The runner is gone. Without a lease there is nothing but the launcher.
    fn runner_gone(&mut self) {
        self.runner = None;
        match self.assignment {
            Some(_) => self.begin_termination(),
            None => self.act(Step::Kill),
        }
    }

    fn begin_termination(&mut self) {
        let step =
            self.assignment.as_mut().and_then(|(_, termination)| termination.begin(Instant::now()));
        step.into_iter().for_each(|step| self.act(step));
    }

    /// Terminates leftover processes, which would otherwise run alongside the next holder.
    fn clean_up(&mut self) {
        let step = self
            .assignment
            .as_mut()
            .and_then(|(_, termination)| termination.terminate(Instant::now()));
        step.into_iter().for_each(|step| self.act(step));
    }

    fn add_suspend_time(&mut self) {
        if let Some((_, termination)) = &mut self.assignment {
            termination.add_suspend_time(clock::suspended_since);
        }
    }

    /// Takes the step that is due by the clock.
    fn tick(&mut self) {
        self.add_suspend_time();
        let termination = self.assignment.as_mut().filter(|_| !self.has_reported);
        let step = termination.and_then(|(_, termination)| termination.tick(Instant::now()));
        step.into_iter().for_each(|step| self.act(step));
    }

    /// `None` before the lock is held and after the command is gone.
    fn termination(&self) -> Option<&Termination> {
        self.assignment.as_ref().filter(|_| !self.has_reported).map(|(_, termination)| termination)
    }

    fn act(&mut self, step: Step) {
        self.permission = None;
        match step {
            Step::Terminate => self.family.terminate(),
            Step::Kill => self.family.kill(),
        }
    }

    fn note(&mut self, change: Change) {
        match change {
            Change::Stopped(signal) => self.report(&Report::Stopped { signal }),
            Change::Ended(status) => {
                self.was_terminated = self.is_terminating();
                self.status = Some(status);
            }
        }
    }

    /// Without a lease there is nothing but the launcher.
    fn has_more_to_end(&mut self) -> bool {
        self.termination().is_some() && self.family.has_members()
    }

    fn is_terminating(&self) -> bool {
        self.termination().is_some_and(Termination::is_under_way)
    }

    /// The runner releases the lease now. If the runner dies before confirming that, the guardian releases.
    fn report_end(&mut self, status: Status) {
        if !self.has_reported {
            self.has_reported = true;
            match self.was_terminated {
                true => self.report(&Report::Terminated),
                false => self.report(&Report::Ended(status)),
            }
        }
    }

    /// Errors are ignored: the runner also notices the guardian's exit.
    fn report(&self, report: &Report) {
        if let Some(runner) = &self.runner {
            drop(runner.send(report));
        }
    }
}

/// Releases the locks by their owner ids, after the runner and the command are gone. Only this step of the guardian
/// needs a runtime.
fn release_locks(assignment: &Assignment, at: Option<Instant>) -> ExitCode {
    let mut left = assignment.locks.clone();
    let names = quoted(&left);
    print_error(&format!("the runner of {names} is gone, and now its command is gone too"));
    // The release goes ahead even if descriptors stay open.
    drop(system::close_inherited());
    match release(assignment, &mut left, at) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!(
            "{} could not be released, and expires with its TTL: {error}",
            quoted(&left)
        )),
    }
}

fn quoted(locks: &Locks) -> String {
    locks.iter().map(|(name, _)| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn release(assignment: &Assignment, left: &mut Locks, at: Option<Instant>) -> Result<(), Failure> {
    let runtime =
        crate::runtime::start().map_err(|error| Failure::system("cannot start", error))?;
    let released = runtime.block_on(async {
        if let Some(at) = at {
            clock::sleep_until(at).await;
        }
        retry_until_expiry(assignment, left).await
    });
    runtime.shutdown_background();
    released
}

/// Retries the release through an outage, with pauses that double from 50 ms to 5 s, until the validity ends. Without a
/// release the lock stays held for the rest of its TTL, which may be hours.
async fn retry_until_expiry(assignment: &Assignment, left: &mut Locks) -> Result<(), Failure> {
    let mut pause = PAUSE.0;
    loop {
        let error = match try_release(&assignment.store, left).await {
            Err(error) if is_transient(&error) && Instant::now() < assignment.valid_until() => {
                error
            }
            answer => return answer,
        };
        print_error(&format!(
            "{} could not be released yet: retrying in the background until its TTL ends: {error}",
            quoted(left)
        ));
        close_stderr();
        clock::sleep(pause.min(assignment.valid_until().remaining())).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

/// Removes each lock from `left` once it is released. The last name goes first, so that the next holder of the first
/// name finds the others free.
async fn try_release(url: &str, left: &mut Locks) -> Result<(), Failure> {
    if !cerrojo::store_exists(url)? {
        // The store was removed, and the locks with it.
        return Ok(());
    }
    let (store, mut outcome) = (store::connect(url).await?, Ok(()));
    for lock in left.clone().iter().rev() {
        match release_one(&store, &lock.0, OwnerId::from_bytes(lock.1)).await {
            Ok(()) => left.retain(|other| other != lock),
            // The other names may be on servers that answer.
            Err(error) => outcome = outcome.and(Err(error.into())),
        }
    }
    outcome
}

async fn release_one(store: &AnyLocker, name: &str, owner: OwnerId) -> cerrojo::Result<()> {
    match store.release(&name.parse()?, owner).await {
        // The lock was no longer held, so there is nothing to release.
        Err(error) if error.kind() == ErrorKind::Lost => Ok(()),
        released => released,
    }
}

fn is_transient(failure: &Failure) -> bool {
    failure.store_error().is_some_and(store::is_outage)
}

fn close_stderr() {
    stderr::flush_blocking(FLUSH_LIMIT);
    drop(system::close_stderr());
}

/// Does not block, because the lock must still be released.
fn print_error(message: &str) {
    stderr::print(&format!("cerrojo: {message}"));
}

fn fail(message: &str) -> ExitCode {
    print_error(message);
    ExitCode::FAILURE
}
