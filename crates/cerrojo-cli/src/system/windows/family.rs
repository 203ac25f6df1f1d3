//! The command and its descendants: a job object, and a group of the console for Ctrl-Break.
//!
//! The launcher is put into the job before it starts the command. Only the guardian has a handle to that job, so Windows kills the
//! command when the guardian dies. The runner puts the launcher into a second job, by which it sees that all have ended then.

use std::{
    ffi::{CStr, OsString},
    io,
    os::windows::{
        io::{AsHandle, AsRawHandle},
        process::CommandExt,
    },
    process::{Child, Command},
    thread,
    time::Duration,
};

use cerrojo::{BoundTo, Instant, clock};
use windows_sys::Win32::System::{
    Console::{CTRL_BREAK_EVENT, GenerateConsoleCtrlEvent, STD_INPUT_HANDLE, STD_OUTPUT_HANDLE},
    Threading::{
        CREATE_NEW_PROCESS_GROUP, INFINITE, PROCESS_SET_QUOTA, PROCESS_TERMINATE, TerminateProcess,
    },
};

use super::{
    channel::{Channel, End, spawn_with},
    job::Job,
    process::{self, ends_within},
    programs::this_program,
    signals::{self, CONTROL_C_EXIT, Children, Signal},
    terminal,
};
use crate::system::{Change, Role, Status};

/// How often the clock is read while an instant is awaited. A wait may not count the time for which the machine sleeps.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);
/// How often processes are looked at while their end is awaited.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process has the name of its file.
pub(crate) fn become_guardian(_name: &CStr) -> io::Result<()> {
    signals::outlast_the_command()
}

#[derive(Debug)]
pub(crate) struct Family {
    job: Job,
    leader: u32,
    /// `None` once it has ended. It ends with the command, and with its exit code.
    launcher: Option<Child>,
}

impl Family {
    pub(crate) fn start(
        ((argument, _), words): (Role, &[OsString]),
        ends: [End; 2],
        own: [End; 2],
    ) -> io::Result<(Self, [End; 2])> {
        let job = Job::new()?;
        job.kill_at_our_end()?;
        let mut launcher = this_program(argument)?;
        launcher.args(words).creation_flags(CREATE_NEW_PROCESS_GROUP);
        let launcher = spawn_with(launcher, ends)?;
        job.add(&launcher)?;
        [STD_INPUT_HANDLE, STD_OUTPUT_HANDLE].into_iter().try_for_each(terminal::close_stream)?;
        let (process, guardian) = (launcher.as_handle().try_clone_to_owned()?, thread::current());
        thread::Builder::new().name("launcher".to_owned()).spawn(move || {
            ends_within(&process, INFINITE);
            guardian.unpark();
        })?;
        Ok((Self { job, leader: launcher.id(), launcher: Some(launcher) }, own))
    }

    pub(crate) fn leader(&self) -> u32 {
        self.leader
    }

    pub(crate) fn next_change(&mut self) -> Option<Change> {
        let code = self.launcher.as_mut()?.try_wait().ok()??.code()?;
        self.launcher = None;
        Some(Change::Ended(match code {
            CONTROL_C_EXIT => Status::Signal(Signal::INT.as_raw()),
            code => Status::Code(code),
        }))
    }

    pub(crate) fn has_members(&mut self) -> bool {
        !self.job.is_empty()
    }

    /// The channel's thread and the launcher's unpark this one.
    pub(crate) fn wait(
        &mut self,
        _runner: Option<&Channel>,
        due: Option<Instant>,
        is_running: bool,
    ) -> io::Result<()> {
        let look = (is_running && self.launcher.is_none()).then_some(POLL_INTERVAL);
        let clock = due.map(|due| due.remaining().min(CLOCK_INTERVAL));
        look.into_iter().chain(clock).min().map_or_else(thread::park, thread::park_timeout);
        Ok(())
    }

    /// The console knows a group only by a leader that runs. So what the command has left behind cannot be asked, and is killed.
    pub(crate) fn terminate(&mut self) {
        match self.launcher {
            Some(_) => self.forward(Signal::TERM),
            None => self.kill(),
        }
    }

    pub(crate) fn kill(&mut self) {
        self.job.kill();
    }

    /// Ctrl-Break is the only signal that can be sent to one group.
    pub(crate) fn forward(&mut self, _signal: Signal) {
        if self.launcher.as_ref().is_some_and(|launcher| !ends_within(launcher, 0)) {
            // SAFETY: the call takes two numbers.
            unsafe { GenerateConsoleCtrlEvent(CTRL_BREAK_EVENT, self.leader) };
        }
    }
}

#[derive(Debug)]
pub(crate) struct GuardianProcess {
    guardian: Child,
    job: Job,
}

impl GuardianProcess {
    pub(crate) fn start(guardian: Command, ends: [End; 2]) -> io::Result<Self> {
        Ok(Self { job: Job::new()?, guardian: spawn_with(guardian, ends)? })
    }

    pub(crate) fn adopt(&self, leader: u32) -> io::Result<()> {
        self.job.add(&process::open(leader, PROCESS_SET_QUOTA | PROCESS_TERMINATE)?)
    }

    /// No other process can look into a job. But Windows kills the whole job together with the launcher if the guardian dies.
    pub(crate) fn bound_to(&self, leader: u32) -> BoundTo {
        let processes = vec![std::process::id(), self.guardian.id(), leader];
        BoundTo::All { processes, groups: Vec::new() }
    }

    pub(crate) fn wake(&self) {}

    pub(crate) async fn gone(&self, _children: &mut Children) {
        while !ends_within(&self.guardian, 0) {
            clock::sleep(POLL_INTERVAL / 10).await;
        }
    }

    pub(crate) fn kill(&self) {
        // SAFETY: the handle is open.
        unsafe { TerminateProcess(self.guardian.as_raw_handle(), 1) };
    }

    pub(crate) fn kill_orphans(&self, _leader: u32) -> bool {
        self.job.kill();
        !self.job.is_empty()
    }
}
