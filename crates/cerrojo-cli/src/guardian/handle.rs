//! The runner's handle to its guardian and launcher: starts them, sends them messages, and cleans up after them.

use std::{
    cell::Cell,
    env,
    ffi::OsString,
    io,
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::Stdio,
    time::Duration,
};

use cerrojo::{BoundTo, Instant, LockName, clock};
use rustix::{
    io::ioctl_fionbio,
    process::{self, Pid, Signal, WaitId, WaitIdOptions, WaitOptions},
    stdio,
};
use tokio::{io::Interest, net::UnixStream};

use super::message::{self, Assignment, ExecFailed, Order, Report, Start};
use crate::{
    exit::Failure,
    process_tree::{self, ProcessInfo},
    reexec::this_program,
    signals::{Children, is_first_process},
};

/// How often to poll for the orphans of a dead guardian. No event covers all of them.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a guardian that has nothing left to do is waited for.
const GUARDIAN_TIMEOUT: Duration = Duration::from_secs(1);

/// A guardian and its launcher, and from [`GuardianHandle::start_command`] on a command. Dropping it ends all of them.
#[derive(Debug)]
pub(crate) struct GuardianHandle {
    guardian: Pid,
    /// The guardian's start time, in clock ticks.
    since: u64,
    /// Packet sockets. `UnixStream` only registers them with the runtime.
    orders: UnixStream,
    launcher: UnixStream,
    /// Whether the guardian outlives us.
    outlives_us: Cell<bool>,
}

impl GuardianHandle {
    /// Starts guardian and launcher. SIGCHLD must be caught by now, or they could inherit it as ignored.
    pub(crate) fn start(name: &LockName, words: &[OsString]) -> Result<Self, Failure> {
        Self::try_start(name, words)
            .map_err(|error| Failure::system("cannot start the guardian", error))
    }

    fn try_start(name: &LockName, words: &[OsString]) -> io::Result<Self> {
        // The orphans of a dead guardian become our children.
        process::set_child_subreaper(Some(process::getpid()))?;
        let (orders, guardians_end) = message::sockets()?;
        let (launcher, launchers_end) = message::sockets()?;
        let mut command = this_program(super::process::ARGUMENT)?;
        command
            .arg(name.as_str())
            .args(words)
            .stdin(Stdio::from(guardians_end))
            .stdout(Stdio::from(launchers_end));
        // The guardian gets its own group, so that no keyboard signal reaches it.
        let guardian = Pid::from_child(&command.process_group(0).spawn()?);
        drop(command);
        let (orders, launcher) = (registered(orders)?, registered(launcher)?);
        let since = ProcessInfo::find(guardian).map_or(u64::MAX, |guardian| guardian.start);
        Ok(Self { guardian, since, orders, launcher, outlives_us: Cell::new(false) })
    }

    /// Waits until the launcher is running. Returns the command's process group.
    pub(crate) async fn started(&self) -> Result<Pid, Failure> {
        let group = match self.report().await {
            Some(Report::Started { group }) => Pid::from_raw(group),
            _ => None,
        };
        group.ok_or_else(|| {
            Failure::system(
                "cannot start the guardian",
                io::Error::other("the process ended unexpectedly"),
            )
        })
    }

    /// The processes that must be gone before the lock may pass on early.
    pub(crate) fn bound_to(&self, group: Pid) -> BoundTo {
        let ids = |pids: &[Pid]| {
            pids.iter().filter_map(|pid| pid.as_raw_nonzero().get().try_into().ok()).collect()
        };
        BoundTo::All { processes: ids(&[process::getpid(), self.guardian]), groups: ids(&[group]) }
    }

    /// From now on the guardian is responsible for terminating the launcher, and later the command.
    pub(crate) fn assign(&self, assignment: Assignment) -> Result<(), Failure> {
        message::send(&self.orders, &Order::Assign(assignment)).map_err(cannot_start)
    }

    /// Starts the command, after [`GuardianHandle::assign`].
    pub(crate) fn start_command(&self, start: &Start) -> Result<(), Failure> {
        let descriptors = [stdio::stdin(), stdio::stdout(), stdio::stderr()];
        match message::send_with(&self.launcher, start, &descriptors) {
            // The guardian reports how the launcher has ended. It kills it if we were paused here until the end of the lease.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            sent => sent.map_err(cannot_start),
        }
    }

    /// The next report, or `None` if the guardian is gone. Cancel safe.
    pub(crate) async fn report(&self) -> Option<Report> {
        let report =
            self.orders.async_io(Interest::READABLE, || message::receive(&self.orders)).await;
        report.ok().flatten()
    }

    /// Errors are ignored: [`GuardianHandle::report`] or a timeout detects a guardian that is gone or stuck.
    pub(crate) fn send(&self, order: &Order) {
        drop(message::send(&self.orders, order));
    }

    /// Ready when the launcher has executed the command, or failed to. Signals sent to the launcher before that are lost.
    /// Cancel safe.
    pub(crate) async fn launched(&self) {
        // The launcher only sends errors. Executing the command closes its socket.
        drop(self.launcher.readable().await);
    }

    /// Tells the guardian that the lease is released or detached.
    pub(crate) fn settled(&self) {
        self.send(&Order::Settled);
    }

    /// Asks the guardian to release the lease at that instant, in the background. False: the guardian is gone,
    /// or would be killed when we exit.
    pub(crate) fn release_at(&self, at: Instant) -> bool {
        if our_exit_ends_all() {
            return false;
        }
        let sent = message::send(&self.orders, &Order::Release { at_ns: at.as_nanos() });
        self.outlives_us.set(sent.is_ok());
        sent.is_ok()
    }

    /// The error if the command could not be started. Call this only after the command's end.
    pub(crate) fn exec_error(&self) -> Option<io::Error> {
        let exec_error: Option<ExecFailed> = message::receive(&self.launcher).ok().flatten();
        exec_error.map(|ExecFailed { errno }| io::Error::from_raw_os_error(errno))
    }

    /// Continues a stopped guardian, which must always be able to act. Called on SIGCHLD.
    pub(crate) fn wake(&self) {
        wake(self.guardian);
    }

    /// Disconnects from an idle guardian and reaps it. In many containers pid 1 reaps nothing, and the guardian would
    /// stay a zombie.
    pub(crate) async fn close(self, children: &mut Children) {
        let Self { guardian, orders, launcher, outlives_us, .. } = self;
        drop((orders, launcher));
        if outlives_us.get() {
            return;
        }
        let gone = async {
            while !is_reaped(guardian) {
                wake(guardian);
                children.changed().await;
            }
        };
        let _ = clock::within(GUARDIAN_TIMEOUT, gone).await;
    }

    /// Kills an unresponsive guardian, and the orphans of a dead one. Ready when all are gone.
    ///
    /// The command dies with the guardian, and its descendants become ours. Our other descendants are older than the
    /// guardian, or are in our own group.
    pub(crate) async fn end(&self) {
        let _ = process::kill_process(self.guardian, Signal::KILL);
        while self.has_orphans() {
            clock::sleep(POLL_INTERVAL).await;
        }
    }

    fn has_orphans(&self) -> bool {
        let (descendants, ours) =
            (process_tree::descendants(process::getpid()), process_tree::our_group());
        let is_orphan = |member: &&ProcessInfo| member.start >= self.since && member.group != ours;
        let orphans: Vec<_> = descendants.iter().filter(is_orphan).collect();
        orphans.iter().for_each(|orphan| orphan.signal(Signal::KILL));
        orphans.iter().filter(|orphan| !is_reaped_by_us(orphan.pid)).count() > 0
    }
}

fn cannot_start(error: io::Error) -> Failure {
    Failure::system("cannot start the command", error)
}

/// Whether this is the first process of a container, or the main process of a systemd service.
fn our_exit_ends_all() -> bool {
    let is_us = |pid: String| pid == std::process::id().to_string();
    is_first_process() || env::var("SYSTEMD_EXEC_PID").is_ok_and(is_us)
}

fn registered(socket: OwnedFd) -> io::Result<UnixStream> {
    ioctl_fionbio(&socket, true)?;
    UnixStream::from_std(socket.into())
}

/// A child of ours that has ended is reaped; others are reaped by their parents, or become ours.
fn is_reaped_by_us(pid: Pid) -> bool {
    matches!(process::waitpid(Some(pid), WaitOptions::NOHANG), Ok(Some(_)))
}

/// Whether a child has ended, and is reaped now or was before.
fn is_reaped(child: Pid) -> bool {
    !matches!(process::waitpid(Some(child), WaitOptions::NOHANG), Ok(None))
}

/// Continues a stopped child. An exit is not reaped here, so the pid cannot be reused.
fn wake(child: Pid) {
    let stops = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
    if let Ok(Some(_)) = process::waitid(WaitId::Pid(child), stops) {
        let _ = process::kill_process(child, Signal::CONT);
    }
}
