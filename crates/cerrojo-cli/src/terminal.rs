//! The terminal that the runner was started on, and the job control of a shell above it.

use std::{
    fs::File,
    io::{self, IsTerminal},
};

use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use rustix::{
    process::{self, Pid, Signal},
    termios::{self, OptionalActions, Termios},
};

use crate::process_tree::{self, ProcessInfo};

/// Our controlling terminal, whose foreground is lent to the command: a group in the background is stopped when it
/// reads.
#[derive(Debug, Default)]
pub(crate) struct Terminal {
    /// None: we have none, as under cron.
    device: Option<File>,
    /// The terminal's earlier modes, while the command has the foreground.
    lent: Option<Termios>,
}

impl Terminal {
    pub(crate) fn open() -> Self {
        Self { device: File::options().read(true).write(true).open("/dev/tty").ok(), lent: None }
    }

    /// Gives the foreground to a command that is about to start. A command in a pipeline gets it only on its first
    /// access, because other commands in the pipeline may need it.
    pub(crate) fn lend_at_start(&mut self, group: Pid) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            self.lend(group);
        }
    }

    /// Returns whether the group has the foreground now. We cannot give it away from the background.
    pub(crate) fn lend(&mut self, group: Pid) -> bool {
        let Some(device) = self.device.as_ref().filter(|_| self.is_ours()) else {
            return false;
        };
        let modes = termios::tcgetattr(device).ok();
        if termios::tcsetpgrp(device, group).is_ok() {
            self.lent = modes;
        }
        self.is_lent()
    }

    pub(crate) fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// Whether our group is in the foreground.
    fn is_ours(&self) -> bool {
        let foreground = self.device.as_ref().map(termios::tcgetpgrp);
        foreground
            .and_then(Result::ok)
            .is_some_and(|group| Some(group) == process_tree::our_group())
    }

    /// Takes the foreground back.
    pub(crate) fn take_back(&mut self) {
        self.retrieve(|_, _| {});
    }

    /// Takes the foreground back and restores the modes, which the command had no chance to do.
    pub(crate) fn take_back_and_reset(&mut self) {
        self.retrieve(|device, modes| {
            let _ = termios::tcsetattr(device, OptionalActions::Now, modes);
        });
    }

    /// By now we are in the background, where these calls stop the caller unless SIGTTOU is blocked.
    fn retrieve(&mut self, then: impl FnOnce(&File, &Termios)) {
        let (Some(device), Some(modes)) = (&self.device, self.lent.take()) else {
            return;
        };
        let block = SigSet::from(NixSignal::SIGTTOU);
        let Ok(before) = block.thread_swap_mask(SigmaskHow::SIG_BLOCK) else {
            return;
        };
        let ours = process_tree::our_group();
        let _ = ours.map(|ours| termios::tcsetpgrp(device, ours));
        then(device, &modes);
        let _ = before.thread_set_mask();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back_and_reset();
    }
}

/// Stops this process or its whole group, and returns when it is continued.
pub(crate) fn stop(scope: Stop) {
    let _ = match scope {
        Stop::Group => process::kill_current_process_group(Signal::STOP),
        Stop::Process => process::kill_process(process::getpid(), Signal::STOP),
    };
}

/// The processes to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Our whole group, which missed the stop signal because the command had the terminal.
    Group,
    /// Only this process, because the rest of our group has received the stop signal.
    Process,
}

/// Whether a shell is there that could continue our group. Without one, a stop would be for good, and the kernel does not
/// let a terminal stop such a group either.
pub(crate) fn has_job_control() -> bool {
    let Some(us) = ProcessInfo::find(process::getpid()) else { return false };
    let mut ancestor = us.parent;
    while let Some(member) = ancestor.and_then(ProcessInfo::find) {
        if member.group != us.group {
            return member.session == us.session;
        }
        ancestor = member.parent;
    }
    false
}
