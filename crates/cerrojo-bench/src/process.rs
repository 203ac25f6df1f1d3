//! Worker processes, and their use of CPU and memory.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc::Sender,
};

use crate::Result;

/// Clock ticks a second in `/proc`: 100 on every architecture that Rust's Linux targets have.
const TICKS_PER_SECOND: f64 = 100.0;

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
    /// Starts this program again in another role. Its output goes to `output`.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn start(role: &[&str], output: Sender<OutputLine>) -> Result<Self> {
        Self::spawn(Command::new(std::env::current_exe()?).args(role), output)
    }

    /// Starts any program. Its output goes to `output`.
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

/// Seconds of CPU that all threads of a process have used, and its children that have ended.
///
/// # Errors
///
/// When there is no such process.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = cpu_ticks(&stat).ok_or("/proc/PID/stat is not as expected")?;
    Ok(ticks / TICKS_PER_SECOND)
}

/// Seconds of CPU that the living threads of this process have used, to the nanosecond.
///
/// # Errors
///
/// If /proc cannot be read.
pub fn own_cpu_seconds() -> Result<f64> {
    let mut nanos = 0.0;
    for thread in fs::read_dir("/proc/self/task")? {
        let output = fs::read_to_string(thread?.path().join("schedstat"))?;
        nanos += output.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    Ok(nanos / 1e9)
}

/// The name may hold spaces and brackets; the times of user and system, and those of children, are the 12th to 15th field after it.
fn cpu_ticks(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let times = fields.split_whitespace().skip(11).take(4).map(str::parse::<f64>);
    Some(times.collect::<Result<Vec<_>, _>>().ok()?.iter().sum())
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
    fn reads_the_times_behind_a_hostile_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 100 0 0 0 31 11 5 2 20 0 1 0 5 1 1";
        assert_eq!(cpu_ticks(stat), Some(49.0));
    }

    #[test]
    fn this_process_has_memory_and_time() {
        assert!(resident_bytes().unwrap() > 0.0);
        assert!(cpu_seconds(std::process::id()).unwrap() >= 0.0);
    }
}
