//! The processes of a run.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use crate::world::{Running, World, eventually, is_in, stat};

/// A process. Its start time distinguishes it from a later process with the same id.
pub(crate) struct Process {
    pid: Pid,
    started: u64,
}

/// The kernel's state of a process.
struct Stat {
    state: char,
    parent: i32,
    started: u64,
}

/// The processes of one run. Survivors are killed at the end.
pub(crate) struct RunProcesses {
    pub(crate) runner: Process,
    pub(crate) guardian: Process,
    /// The launcher, and later the command.
    pub(crate) command: Process,
}

impl Process {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        Some(Self { pid: Pid::from_raw(pid)?, started: Stat::of(pid)?.started })
    }

    /// The process whose id a script has written to a file.
    pub(crate) fn written(world: &World, file: &str) -> Self {
        let pid = world.read(file);
        Self::of(pid.trim().parse().unwrap()).unwrap()
    }

    /// Whether the process exists and is no zombie.
    pub(crate) fn is_alive(&self) -> bool {
        self.stat().is_some_and(|stat| !matches!(stat.state, 'Z' | 'X'))
    }

    /// Whether its parent has taken note of its end.
    pub(crate) fn is_reaped(&self) -> bool {
        self.stat().is_none()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stat().is_some_and(|stat| stat.state == 'T')
    }

    pub(crate) fn blocks(&self, signal: Signal) -> bool {
        is_in("SigBlk:", self.raw().unsigned_abs(), signal)
    }

    /// Whether this signal is pending.
    pub(crate) fn awaits(&self, signal: Signal) -> bool {
        is_in("ShdPnd:", self.raw().unsigned_abs(), signal)
    }

    /// Whether its group has the foreground of its terminal.
    pub(crate) fn has_terminal(&self) -> bool {
        stat(self.raw().unsigned_abs()).is_some_and(|stat| stat[2] == stat[5])
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if self.is_alive() {
            let _ = kill_process(self.pid, signal);
        }
    }

    /// Any process that it has started.
    pub(crate) fn child(&self) -> Option<Self> {
        let ours = |pid: &i32| Stat::of(*pid).is_some_and(|stat| stat.parent == self.raw());
        all().find(ours).and_then(Self::of)
    }

    fn stat(&self) -> Option<Stat> {
        Stat::of(self.raw()).filter(|stat| stat.started == self.started)
    }

    fn raw(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }
}

impl Stat {
    /// The name in brackets may hold anything, so the fields are counted from its end.
    fn of(pid: i32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<_> = text.rsplit_once(')')?.1.split_whitespace().collect();
        Some(Self {
            state: fields.first()?.chars().next()?,
            parent: fields.get(1)?.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
        })
    }
}

fn all() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

impl RunProcesses {
    /// Ready once the guardian has started the launcher.
    pub(crate) fn of(running: &Running) -> Self {
        let runner = Process::of(i32::try_from(running.id()).unwrap()).unwrap();
        let both = || {
            let guardian = runner.child()?;
            let command = guardian.child()?;
            Some((guardian, command))
        };
        eventually("a guardian with a child", || both().is_some());
        let (guardian, command) = both().unwrap();
        Self { runner, guardian, command }
    }
}

impl Drop for RunProcesses {
    fn drop(&mut self) {
        for process in [&self.guardian, &self.command] {
            process.signal(Signal::KILL);
        }
    }
}
