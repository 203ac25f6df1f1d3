//! The process in the background that keeps a lock for as long as another process runs: `cerrojo acquire --pid`.
//!
//! The background holder is this same program, started with [`ARGUMENT`], a socket as stdin and the pidfd of the watched process
//! as stdout. Its order comes over the socket, because the store's URL may contain a password. The background holder answers on
//! the socket, and keeps the lock only after a confirmation that the caller has the answer. Without a confirmation it
//! releases the lock. Until then it reports its wait on the caller's stderr.

mod channel;
mod message;
mod process;
mod watch;

use std::{
    io,
    os::unix::net::UnixStream,
    process::{Child, ExitCode, Stdio},
};

use self::channel::Channel;
pub(crate) use self::message::{Answer, HoldOrder};
use crate::{exit::Failure, reexec::this_program};

/// The first argument of a background holder. The lock's name and the process id follow, for people who list processes.
const ARGUMENT: &str = "--keeper-of";

/// Runs as a background holder if started as one.
pub(crate) fn hidden() -> Option<ExitCode> {
    let first = std::env::args_os().nth(1)?;
    (first == ARGUMENT).then(process::main)
}

/// The parent's handle to a background holder process.
pub(crate) struct BackgroundHolder {
    channel: Channel,
    /// Never reaped here: the background holder outlives this program.
    _process: Child,
}

impl BackgroundHolder {
    /// Starts a background holder that watches the order's process. That process must be running.
    pub(crate) fn start(order: &HoldOrder) -> Result<Self, Failure> {
        let pidfd = watch::open(order.pid)?;
        let (ours, theirs) = UnixStream::pair().map_err(unstarted)?;
        let process = this_program(ARGUMENT)
            .map_err(unstarted)?
            .args([&order.name, &order.pid.to_string()])
            .stdin(Stdio::from(std::os::fd::OwnedFd::from(theirs)))
            .stdout(Stdio::from(pidfd))
            .spawn()
            .map_err(unstarted)?;
        let channel = Channel::new(ours).map_err(unstarted)?;
        Ok(Self { channel, _process: process })
    }

    /// Sends the order and waits for the answer.
    pub(crate) async fn acquire(&mut self, order: &HoldOrder) -> Result<Answer, Failure> {
        self.channel.send(order).await.map_err(ended)?;
        let answer = self.channel.receive().await.map_err(ended)?;
        answer.ok_or_else(|| ended(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Confirms that the caller has the answer.
    pub(crate) async fn confirm(&mut self) -> Result<(), Failure> {
        self.channel.send(&true).await.map_err(ended)
    }

    /// Makes the background holder release its lock or cancel its pending acquisition, and waits for its exit.
    pub(crate) async fn dismiss(self) {
        self.channel.close().await;
    }
}

fn unstarted(error: io::Error) -> Failure {
    Failure::system("cannot start the process that keeps the lock", error)
}

fn ended(error: io::Error) -> Failure {
    Failure::system("the background process for --pid ended unexpectedly", error)
}
