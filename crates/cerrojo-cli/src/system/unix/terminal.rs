//! The terminal that the runner was started on, the job control of a shell above it, and the standard streams.

use std::{
    fs::File,
    io::{self, IsTerminal},
    time::Duration,
};

use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::OFlags,
    io::Errno,
    process::{self, Signal},
    termios::{self, OptionalActions, Termios},
};

use super::{family::pid_of, kernel, tree::our_group};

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
    pub(crate) fn lend_at_start(&mut self, group: u32) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            self.lend(group);
        }
    }

    /// Returns whether the group has the foreground now. We cannot give it away from the background.
    fn lend(&mut self, group: u32) -> bool {
        let Some(device) = self.device.as_ref().filter(|_| self.is_ours()) else {
            return false;
        };
        let modes = termios::tcgetattr(device).ok();
        if pid_of(group).is_some_and(|group| termios::tcsetpgrp(device, group).is_ok()) {
            self.lent = modes;
        }
        self.is_lent()
    }

    fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// Whether a key may have sent this signal to the command, and not to us. Only the foreground group gets such signals.
    pub(crate) fn may_have_sent(&self, signal: Signal) -> bool {
        matches!(signal, Signal::INT | Signal::QUIT) && self.is_lent()
    }

    /// The command was stopped: from the keyboard, by using the terminal from the background, or by another process. This may
    /// stop us too, until the shell continues the job. Returns the signal that the command must get then.
    pub(crate) fn follow_stop(&mut self, signal: i32, group: u32) -> Option<Signal> {
        let signal = Signal::from_named_raw(signal);
        let wants_terminal = matches!(signal, Some(Signal::TTIN | Signal::TTOU));
        let is_suspended = signal == Some(Signal::TSTP);
        if wants_terminal && !self.is_lent() && self.lend(group) {
            return Some(Signal::CONT);
        }
        if has_job_control() && (self.is_lent() || wants_terminal || is_suspended) {
            self.stop_with_command(group);
            return Some(Signal::CONT);
        }
        is_suspended.then_some(Signal::CONT)
    }

    /// If the command had the terminal, our whole group has missed the stop signal. Otherwise only this process has.
    fn stop_with_command(&mut self, group: u32) {
        if self.is_lent() {
            self.take_back_and_reset();
            let _ = process::kill_current_process_group(Signal::STOP);
            self.lend(group);
        } else {
            stop();
        }
    }

    /// Whether our group is in the foreground.
    fn is_ours(&self) -> bool {
        let foreground = self.device.as_ref().map(termios::tcgetpgrp);
        foreground.and_then(Result::ok).is_some_and(|group| Some(group) == our_group())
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
        let ours = our_group();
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

/// Stops this process, and returns when it is continued.
fn stop() {
    let _ = process::kill_process(process::getpid(), Signal::STOP);
}

/// Whether the signal's default action ends a program. TSTP stops only this process, since no command runs during a wait.
pub(crate) fn ends_a_wait(signal: Signal) -> bool {
    if signal == Signal::TSTP && has_job_control() {
        stop();
    }
    !matches!(signal, Signal::WINCH | Signal::TSTP)
}

/// Whether the command is to get a signal that we have got. Like the kernel, this drops a stop signal if no shell could continue
/// the job.
pub(crate) fn is_passed_on(signal: Signal) -> bool {
    signal != Signal::TSTP || has_job_control()
}

pub(crate) fn signal_own_group(signal: Signal) {
    let _ = process::kill_current_process_group(signal);
}

/// Whether a shell is there that could continue our group. Without one, a stop would be for good, and the kernel does not
/// let a terminal stop such a group either.
fn has_job_control() -> bool {
    let Some(us) = kernel::find(process::getpid()) else { return false };
    let mut ancestor = us.parent;
    while let Some(member) = ancestor.and_then(kernel::find) {
        if member.group != us.group {
            return member.session == us.session;
        }
        ancestor = member.parent;
    }
    false
}

/// Whether stderr can show a line that is rewritten in place. That needs the controlling terminal, to check for the foreground. A
/// background holder has none.
pub(crate) fn has_status_line() -> bool {
    termios::tcgetpgrp(io::stderr()).is_ok()
}

/// The columns of that line, or 0 if the terminal does not tell. `None` while we are in the background.
pub(crate) fn status_width() -> Option<usize> {
    termios::tcgetpgrp(io::stderr()).ok().filter(|group| Some(*group) == our_group())?;
    Some(termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col.into()))
}

/// A pipe never mixes a write of this length with those of other processes.
pub(crate) const PIECE_BYTES_MAX: usize = nix::libc::PIPE_BUF;

/// Writes in one piece if the system allows. Another program may have made the stream non-blocking, so this polls for
/// at most `limit`.
pub(crate) fn write_stderr(mut text: &[u8], limit: Option<Duration>) {
    let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
    while !text.is_empty() {
        let stderr = io::stderr();
        if !matches!(poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], limit.as_ref()), Ok(1..)) {
            return;
        }
        match rustix::io::write(&stderr, text) {
            Ok(0) => return,
            Ok(written) => text = text.get(written..).unwrap_or_default(),
            Err(Errno::INTR | Errno::AGAIN) => {}
            Err(_) => return,
        }
    }
}

/// Lets go of stderr. A reader of the output, such as cron or ssh, waits until all writers have closed it.
pub(crate) fn close_stderr() -> io::Result<()> {
    Ok(rustix::stdio::dup2_stderr(File::options().write(true).open("/dev/null")?)?)
}

/// A write-only descriptor would read as empty. So would one that was closed when the program started: the standard library then
/// opens /dev/null for reading and writing. A shell's `< /dev/null` opens it for reading only.
pub(crate) fn is_stdin_readable() -> io::Result<bool> {
    let mode = rustix::fs::fcntl_getfl(io::stdin())? & OFlags::RWMODE;
    let was_closed = mode == OFlags::RDWR
        && rustix::fs::fstat(io::stdin())?.st_rdev == rustix::fs::stat("/dev/null")?.st_rdev;
    Ok(mode != OFlags::WRONLY && !was_closed)
}
