//! Worker processes, and their use of CPU and memory.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc::Sender,
};

use crate::Result;

/// A process that works for us; killed when dropped.
#[derive(Debug)]
pub struct Worker {
    child: Child,
    /// The worker ends its work when this is closed, as it is when we die.
    input: Option<ChildStdin>,
}

/// A line that a worker printed.
#[derive(Debug)]
pub struct OutputLine {
    /// Which process.
    pub pid: u32,
    /// The text, without the line end.
    pub line: String,
}

impl Worker {
    /// Starts a program. Its output goes to `output`.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn spawn(command: &mut Command, output: Sender<OutputLine>) -> Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (pid, input) = (child.id(), child.stdin.take());
        if let Some(stdout) = child.stdout.take() {
            std::thread::spawn(move || pass_on(pid, stdout, &output));
        }
        Ok(Self { child, input })
    }

    /// Sends a line to the worker.
    ///
    /// # Errors
    ///
    /// If the worker has closed its input.
    pub fn send(&mut self, line: &str) -> std::io::Result<()> {
        self.input.as_mut().map_or(Ok(()), |input| writeln!(input, "{line}"))
    }

    /// The worker's process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Asks the worker to end, without waiting.
    pub fn finish(&mut self) {
        self.input = None;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // An error means that the worker has ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn pass_on(pid: u32, stdout: ChildStdout, output: &Sender<OutputLine>) {
    let lines = BufReader::new(stdout).lines().map_while(std::result::Result::ok);
    // Sending fails once nobody listens any more.
    let _listened =
        lines.map(|line| output.send(OutputLine { pid, line })).all(|sent| sent.is_ok());
}

/// The seconds of CPU that each thread of some processes has used so far, and each thread of their descendants.
#[derive(Debug)]
pub struct Cpu(BTreeMap<PathBuf, f64>);

impl Cpu {
    /// Reads the scheduler's counters, which have nanoseconds. Threads that have ended are left out.
    #[must_use]
    pub fn of(pids: &[u32]) -> Self {
        let (mut threads, mut pids) = (BTreeMap::new(), pids.to_vec());
        while let Some(pid) = pids.pop() {
            for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten()
            {
                let thread = thread.path();
                let children = fs::read_to_string(thread.join("children")).unwrap_or_default();
                pids.extend(children.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
                threads.extend(cpu_seconds(&thread).ok().map(|seconds| (thread, seconds)));
            }
        }
        Self(threads)
    }

    /// The CPU time between two readings, without that of threads which ended between them.
    #[must_use]
    pub fn seconds_since(&self, before: &Self) -> f64 {
        self.0.iter().map(|(thread, now)| now - before.0.get(thread).unwrap_or(&0.0)).sum()
    }
}

/// Seconds of CPU that the living threads of this process have used, to the nanosecond.
///
/// # Errors
///
/// If /proc cannot be read.
pub fn own_cpu_seconds() -> Result<f64> {
    fs::read_dir("/proc/self/task")?.map(|thread| cpu_seconds(&thread?.path())).sum()
}

fn cpu_seconds(thread: &Path) -> Result<f64> {
    let counters = fs::read_to_string(thread.join("schedstat"))?;
    Ok(counters.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e9)
}

/// Bytes of this process that are in memory.
///
/// # Errors
///
/// If /proc cannot be read.
pub fn resident_bytes() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|rest| rest.split_whitespace().next()).ok_or("no VmRSS")?;
    Ok(kilobytes.parse::<f64>()? * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_of_a_process_includes_that_of_its_children() {
        let (sender, output) = std::sync::mpsc::channel();
        let mut shell = Command::new("sh");
        let shell = Worker::spawn(shell.args(["-c", "(echo; exec cat); :"]), sender).unwrap();
        output.recv().unwrap();
        let cpu = Cpu::of(&[shell.pid()]);
        assert_eq!(cpu.0.len(), 2);
        assert!(cpu.seconds_since(&Cpu::of(&[])) > 0.0);
        assert_eq!(cpu.seconds_since(&cpu), 0.0);
    }
}
