//! The runner's event loop: relays signals, renewals and reports between the user, the lease and the guardian.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use cerrojo::{BoundTo, Instant, JointSignal, clock};
use rustix::process::{self, Pid, Signal};

use crate::{
    args::OnLost,
    exit::Failure,
    guardian::{Assignment, GuardianHandle, Order, Report, Start},
    request::Held,
    signals::{Children, Signals},
    terminal::{self, Stop, Terminal},
    waiting::{Waited, interrupt, unless_interrupted},
};

/// How long after the end of the validity the guardian may take to report that the command is gone.
const GUARDIAN_TIMEOUT: Duration = Duration::from_secs(1);

/// How a command ended.
#[derive(Debug)]
pub(crate) enum Ended {
    ByItself(ExitStatus),
    /// The command could not be started.
    ExecFailed(io::Error),
    /// The lease was running out.
    Terminated,
    /// The guardian was killed, or did not answer.
    WithItsGuardian,
}

#[derive(Debug)]
enum Event {
    /// None: the guardian is gone.
    Report(Option<Report>),
    Runs,
    Signal(Signal),
    ChildChanged,
    /// None: the lease is lost.
    ValidUntil(Option<Instant>),
    /// The guardian should have reported by now.
    Overdue,
}

#[derive(Debug)]
pub(crate) struct Runner<'a> {
    guardian: &'a GuardianHandle,
    group: Pid,
    signals: &'a mut Signals,
    children: &'a mut Children,
    terminal: Terminal,
    on_lost: OnLost,
    /// Whether the launcher has become the command, so that signals reach it.
    runs: bool,
    /// The last signal that we forwarded.
    forwarded: Option<Signal>,
    /// The signal from the keyboard that ended the command.
    typed: Option<Signal>,
    /// Whether a signal has asked us to end, rather than the command to reload or the like.
    is_told_to_end: bool,
    /// Whether the leases pause while the machine is suspended.
    sleeps_along: bool,
    guardian_releases: bool,
}

impl<'a> Runner<'a> {
    pub(crate) fn new(
        guardian: &'a GuardianHandle,
        group: Pid,
        signals: &'a mut Signals,
        children: &'a mut Children,
    ) -> Self {
        let terminal = Terminal::open();
        Self {
            guardian,
            group,
            signals,
            children,
            terminal,
            on_lost: OnLost::Term,
            runs: false,
            forwarded: None,
            typed: None,
            is_told_to_end: false,
            sleeps_along: false,
            guardian_releases: false,
        }
    }

    /// The command's first process. It exists, as the launcher, before the command starts.
    pub(super) fn command(&self) -> Pid {
        self.group
    }

    /// Tells the guardian that there is nothing to release.
    pub(crate) fn settled(&self) {
        self.guardian.settled();
    }

    /// Leaves the release to the guardian, if the guardian is alive and can outlive us.
    pub(crate) fn leave_release_to_guardian(&mut self) {
        self.guardian_releases = self.release_at(Instant::now());
    }

    /// Whether the runner has no more calls to make to the store.
    pub(super) fn guardian_releases(&self) -> bool {
        self.guardian_releases
    }

    /// Whether we got INT, TERM or QUIT, or the command was ended by a key or by another signal that we forwarded.
    pub(crate) fn is_told_to_end(&self) -> bool {
        self.is_told_to_end
    }

    /// As [`GuardianHandle::release_at`].
    pub(super) fn release_at(&self, at: Instant) -> bool {
        self.guardian.release_at(at)
    }

    pub(crate) fn bound_to(&self) -> BoundTo {
        self.guardian.bound_to(self.group)
    }

    /// The result of `work`, unless a signal arrives first or the guardian is gone.
    pub(crate) async fn meanwhile<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<Waited<T>, Failure> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                signal = interrupt(self.signals) => return Ok(Waited::Interrupted(signal)),
                report = self.guardian.report() => match report {
                    Some(Report::Stopped { .. }) => {}
                    _ => return Err(nothing_to_run_under()),
                },
                () = self.children.changed() => self.guardian.wake(),
                ready = &mut work => return Ok(Waited::Ready(ready)),
            }
        }
    }

    /// The result of `work`, unless a signal arrives first. This is for the time after the command, when the guardian may be gone.
    pub(super) async fn unless_interrupted<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Waited<T> {
        unless_interrupted(self.signals, work).await
    }

    /// Starts the command. The command gets the terminal before it can read.
    pub(super) fn start_command(
        &mut self,
        assignment: Assignment,
        start: &Start,
    ) -> Result<(), Failure> {
        self.on_lost = assignment.on_lost;
        self.terminal.lend_at_start(self.group);
        self.guardian.start_command(assignment, start)
    }

    /// Ready when the command and its descendants are gone.
    pub(super) async fn until_gone(&mut self, held: &Held, mut end: Instant) -> Ended {
        let (lost, mut known) = (held.signal(), Some(end));
        self.sleeps_along = held.iter().all(|guard| guard.signal().sleeps_along());
        if self.sleeps_along {
            self.send_validity(known);
        }
        loop {
            match self.next(&lost, known, end).await {
                Event::Report(Some(report)) => {
                    if let Some(ended) = self.handle(report) {
                        return ended;
                    }
                }
                Event::Report(None) | Event::Overdue => return self.without_guardian().await,
                Event::Runs => self.runs = true,
                Event::Signal(signal) => self.forward(signal),
                Event::ChildChanged => self.guardian.wake(),
                Event::ValidUntil(valid_until) => {
                    known = valid_until;
                    end = valid_until.unwrap_or(end);
                    self.send_validity(valid_until);
                }
            }
        }
    }

    /// `known` is the validity last sent to the guardian. `end` is the last validity before any loss.
    async fn next(&mut self, lost: &JointSignal, known: Option<Instant>, end: Instant) -> Event {
        let is_terminating = known.is_none() && self.on_lost != OnLost::Ignore;
        tokio::select! {
            biased;
            report = self.guardian.report() => Event::Report(report),
            valid_until = lost.valid_until_changes(known) => Event::ValidUntil(valid_until),
            () = self.guardian.launched(), if !self.runs => Event::Runs,
            signal = self.signals.next(), if self.runs => Event::Signal(signal),
            () = self.children.changed() => Event::ChildChanged,
            () = clock::sleep_until(end + GUARDIAN_TIMEOUT), if is_terminating => Event::Overdue,
        }
    }

    fn send_validity(&self, valid_until: Option<Instant>) {
        let suspended = self.sleeps_along.then(clock::suspended);
        let order = match valid_until {
            Some(valid_until) => Order::Renewed {
                valid_until_ns: valid_until.as_nanos(),
                suspended_ns: suspended.and_then(|length| u64::try_from(length.as_nanos()).ok()),
            },
            None => Order::Lost,
        };
        self.guardian.send(&order);
    }

    fn handle(&mut self, report: Report) -> Option<Ended> {
        match report {
            Report::Started { .. } => None,
            Report::Stopped { signal } => {
                self.stopped(signal);
                None
            }
            Report::Ended { status } => Some(self.ended(ExitStatus::from_raw(status))),
            Report::Terminated => {
                self.terminal.take_back_and_reset();
                Some(Ended::Terminated)
            }
        }
    }

    /// After a normal exit the terminal modes stay, because the command may have set them on purpose, as `stty` does.
    fn ended(&mut self, status: ExitStatus) -> Ended {
        match status.signal() {
            Some(signal) => {
                self.typed = self.typed(signal);
                let is_forwarded = self.forwarded.map(Signal::as_raw) == Some(signal);
                self.is_told_to_end |= self.typed.is_some() || is_forwarded;
                self.terminal.take_back_and_reset();
            }
            None => self.terminal.take_back(),
        }
        match self.guardian.exec_error() {
            Some(error) => Ended::ExecFailed(error),
            None => Ended::ByItself(status),
        }
    }

    /// The signal, if it came from the keyboard. Only the foreground group gets such signals.
    fn typed(&self, signal: i32) -> Option<Signal> {
        let signal = Signal::from_named_raw(signal);
        let is_key = matches!(signal, Some(Signal::INT | Signal::QUIT));
        signal.filter(|_| is_key && self.terminal.is_lent() && self.forwarded != signal)
    }

    /// Sends a keyboard signal to our own group, which missed it while the command had the terminal. This ends a
    /// calling script, not just its current line.
    pub(super) fn signal_own_group(&self) {
        if let Some(signal) = self.typed {
            let _ = process::kill_current_process_group(signal);
        }
    }

    async fn without_guardian(&mut self) -> Ended {
        self.guardian.end().await;
        self.terminal.take_back_and_reset();
        Ended::WithItsGuardian
    }

    /// Like the kernel, this drops a stop signal if no shell could continue the job.
    fn forward(&mut self, signal: Signal) {
        self.forwarded = Some(signal);
        self.is_told_to_end |= matches!(signal, Signal::INT | Signal::TERM | Signal::QUIT);
        if signal != Signal::TSTP || terminal::has_job_control() {
            self.guardian.send(&Order::Signal(signal.as_raw()));
        }
    }

    /// The command was stopped: from the keyboard, by using the terminal from the background, or by another process.
    fn stopped(&mut self, signal: i32) {
        let signal = Signal::from_named_raw(signal);
        let wants_terminal = matches!(signal, Some(Signal::TTIN | Signal::TTOU));
        let can_stop = terminal::has_job_control();
        if wants_terminal && !self.terminal.is_lent() && self.terminal.lend(self.group) {
            self.guardian.send(&Order::Signal(Signal::CONT.as_raw()));
        } else if can_stop
            && (self.terminal.is_lent() || wants_terminal || signal == Some(Signal::TSTP))
        {
            self.stop_with_command();
        } else if signal == Some(Signal::TSTP) {
            self.guardian.send(&Order::Signal(Signal::CONT.as_raw()));
        }
    }

    /// Stops and continues together with the command, as one job.
    fn stop_with_command(&mut self) {
        let scope = if self.terminal.is_lent() { Stop::Group } else { Stop::Process };
        self.terminal.take_back_and_reset();
        terminal::stop(scope);
        if scope == Stop::Group {
            self.terminal.lend(self.group);
        }
        self.guardian.send(&Order::Signal(Signal::CONT.as_raw()));
    }
}

fn nothing_to_run_under() -> Failure {
    Failure::system("the command cannot be run", io::Error::other("its guardian is gone"))
}
