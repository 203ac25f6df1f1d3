//! Runs a program that prints credentials, without blocking a runtime.

use std::{
    io::{self, Read, Write},
    process::{Child, Command, ExitStatus, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

use tokio::sync::oneshot;

use crate::{clock, runtime::mutex::Mutex};

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const ERRORS_BYTES_MAX: usize = 2 << 10;
/// How often a program that has closed its output is asked whether it has ended.
const EXIT_POLL: Duration = Duration::from_millis(5);
/// How long the end of the errors is awaited. A child of the program may keep their pipe open.
const ERRORS_WAIT: Duration = Duration::from_millis(200);

/// A program that is killed when this value is dropped, as at the time limit of a refresh. Its children are not killed. It also
/// keeps running if this process exits first.
pub(crate) struct Running(Child);

impl Running {
    /// Starts a program that has no input. Its errors are thrown away.
    pub(crate) fn start(command: Command) -> io::Result<Self> {
        Self::with(command, Stdio::null())
    }

    /// Starts a program that has no input, and keeps the end of its errors.
    pub(crate) fn start_with_errors(command: Command) -> io::Result<(Self, Errors)> {
        let mut running = Self::with(command, Stdio::piped())?;
        let (pipe, tail) = (running.0.stderr.take(), Tail::default());
        let mut written = tail.clone();
        let ended = in_thread(move || drop(pipe.map(|mut it| io::copy(&mut it, &mut written))))?;
        Ok((running, Errors { tail, ended }))
    }

    fn with(mut command: Command, errors: Stdio) -> io::Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors).spawn().map(Self)
    }

    /// Waits for the program's end, and returns its output.
    pub(crate) async fn finish(&mut self) -> io::Result<(ExitStatus, Vec<u8>)> {
        let pipe = self.0.stdout.take();
        let read_all = move || {
            let mut bytes = Vec::new();
            drop(pipe.map(|pipe| pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)));
            bytes
        };
        let output = in_thread(read_all)?.await.unwrap_or_default();
        loop {
            match self.0.try_wait()? {
                Some(status) => return Ok((status, output)),
                None => clock::sleep(EXIT_POLL).await,
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<oneshot::Receiver<T>> {
    let (done, result) = oneshot::channel();
    thread::Builder::new().spawn(move || drop(done.send(work())))?;
    Ok(result)
}

/// What a program writes to its standard error.
pub(crate) struct Errors {
    tail: Tail,
    ended: oneshot::Receiver<()>,
}

impl Errors {
    /// The last 2 KiB.
    pub(crate) async fn text(self) -> String {
        clock::within(ERRORS_WAIT, self.ended).await.ok();
        String::from_utf8_lossy(&self.tail.0.lock()).into_owned()
    }
}

#[derive(Clone, Default)]
struct Tail(Arc<Mutex<Vec<u8>>>);

impl Write for Tail {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut kept = self.0.lock();
        kept.extend(bytes);
        let surplus = kept.len().saturating_sub(ERRORS_BYTES_MAX);
        kept.drain(..surplus);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
