//! Watches the process of `--pid` through a pidfd, which is safe from pid reuse.

use std::{io, os::fd::OwnedFd};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open},
};
use tokio::sync;

use crate::exit::Failure;

/// Opens the pidfd of a running process.
pub(super) fn open(pid: i32) -> Result<OwnedFd, Failure> {
    let id = Pid::from_raw(pid).ok_or_else(|| gone(pid))?;
    // Without flags: kernels before 5.10 know none.
    let pidfd = pidfd_open(id, PidfdFlags::empty()).map_err(|error| match error {
        // The id of a thread gives INVAL or NOENT.
        Errno::SRCH | Errno::INVAL | Errno::NOENT => gone(pid),
        _ => unwatchable(error.into()),
    })?;
    if has_ended(&pidfd).map_err(unwatchable)? { Err(gone(pid)) } else { Ok(pidfd) }
}

/// A zombie counts as ended.
fn has_ended(pidfd: &OwnedFd) -> io::Result<bool> {
    let mut fds = [PollFd::new(pidfd, PollFlags::IN)];
    Ok(poll(&mut fds, Some(&Timespec::default()))? > 0)
}

pub(super) fn gone(pid: i32) -> Failure {
    Failure::usage(format!("process {pid} of --pid is not running: nothing was acquired"))
}

fn unwatchable(error: io::Error) -> Failure {
    Failure::system("cannot watch the process of --pid", error)
}

/// A process whose exit can be awaited. A thread polls the pidfd and ends with the process.
pub(super) struct Watch(sync::watch::Receiver<()>);

impl Watch {
    pub(super) fn new(pidfd: OwnedFd) -> io::Result<Self> {
        let (alive, watch) = sync::watch::channel(());
        std::thread::Builder::new().name("watch".to_owned()).spawn(move || {
            let _alive = alive;
            while poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], None) == Err(Errno::INTR) {}
        })?;
        Ok(Self(watch))
    }

    /// Ready when the process has ended. May be dropped and called again.
    pub(super) async fn ended(&mut self) {
        while self.0.changed().await.is_ok() {}
    }
}
