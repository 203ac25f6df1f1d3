//! All output to stderr. The reader may be slow, like `less` or a terminal after Ctrl-S, and renewals, waits and
//! releases must not block on it. So a thread writes each line in one piece, together with others that are queued. When its queue
//! is full, lines are dropped and counted.

use std::{
    borrow::Cow,
    io::{self, Write},
    iter,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::Duration,
};

use serde_json::json;
use tokio::sync::oneshot;

use crate::{escape, system};

/// The capacity of the queue, in lines.
const LINES_MAX: usize = 1_000;
/// How long the thread lets lines gather after it has found several. Meanwhile no line has to wake it.
const GATHERING: Duration = Duration::from_millis(1);

/// `None`: the thread could not be started.
static WRITER: OnceLock<Option<Sender<Message>>> = OnceLock::new();
/// Lines that are not yet written.
static UNWRITTEN: AtomicUsize = AtomicUsize::new(0);
/// Lines dropped since the last line that was queued.
static DROPPED: AtomicUsize = AtomicUsize::new(0);
/// Whether every line is a JSON object, as in a server's log with `--json`.
pub(crate) static IS_JSON: AtomicBool = AtomicBool::new(false);

enum Message {
    Write(String),
    /// Called when all earlier lines are written.
    Flush(Box<dyn FnOnce() + Send>),
}

/// Prints one or more lines without blocking. Errors are ignored: there is nowhere to report them.
pub(crate) fn print(text: &str) {
    put(escape::lines(text.trim_end()) + "\n");
}

/// Prints a status line only if the queue is empty. On a slow terminal the line would be out of date.
pub(crate) fn show(text: &str) {
    if UNWRITTEN.load(Ordering::Relaxed) == 0 {
        put(text);
    }
}

/// Whether anything was printed.
pub(crate) fn is_in_use() -> bool {
    WRITER.get().is_some()
}

/// Ready when all lines are written or the reader is gone. Cancel safe.
pub(crate) async fn flushed() {
    let (done, flushed) = oneshot::channel();
    after_flush(move || {
        let _ = done.send(());
    });
    let _ = flushed.await;
}

/// The blocking form of [`flushed`], with a time limit.
pub(crate) fn flush_blocking(limit: Duration) {
    let (done, flushed) = mpsc::sync_channel(1);
    after_flush(move || {
        let _ = done.send(());
    });
    let _ = flushed.recv_timeout(limit);
}

/// Events of `tracing`, each of which comes in one piece and is escaped by this function.
pub(crate) struct Log(pub(crate) fn(&str) -> String);

impl Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // The strict check is many times quicker.
        let text = str::from_utf8(event).map_or_else(|_| String::from_utf8_lossy(event), Cow::from);
        put(self.0(text.trim_end()) + "\n");
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints text without escaping.
pub(crate) fn put(text: impl Into<String>) {
    if UNWRITTEN.load(Ordering::Relaxed) >= LINES_MAX {
        DROPPED.fetch_add(1, Ordering::Relaxed);
        return;
    }
    let mut text = text.into();
    text.insert_str(0, &gap());
    match WRITER.get_or_init(start) {
        Some(writer) => send(writer, text),
        None => system::write_stderr(text.as_bytes(), Some(Duration::ZERO)),
    }
}

fn send(writer: &Sender<Message>, text: String) {
    UNWRITTEN.fetch_add(1, Ordering::Relaxed);
    drop(writer.send(Message::Write(text)));
}

/// The notice that replaces dropped lines.
fn gap() -> String {
    match DROPPED.swap(0, Ordering::Relaxed) {
        0 => String::new(),
        dropped => {
            let notice = format!("{dropped} lines are missing here: stderr was not read in time");
            match IS_JSON.load(Ordering::Relaxed) {
                true => format!("{}\n", json!({"level": "WARN", "message": notice})),
                false => format!("cerrojo: {notice}\n"),
            }
        }
    }
}

/// Calls `done` after the flush, or at once if nothing was printed.
fn after_flush(done: impl FnOnce() + Send + 'static) {
    match WRITER.get() {
        Some(Some(writer)) => {
            send(writer, gap());
            drop(writer.send(Message::Flush(Box::new(done))));
        }
        _ => done(),
    }
}

fn start() -> Option<Sender<Message>> {
    let (writer, messages) = mpsc::channel();
    let thread = thread::Builder::new().name("stderr".to_owned());
    // A terminal may stop background processes that write to it, by TTOU, and a stopped holder could not renew. The thread must
    // not take a signal whose handler is being installed either.
    system::blocked(|| thread.spawn(move || serve(&messages))).ok().map(|_| writer)
}

fn serve(messages: &Receiver<Message>) {
    let mut piece = Piece::default();
    while let Ok(first) = messages.recv() {
        let mut found = 0_usize;
        for message in iter::once(first).chain(messages.try_iter()) {
            match message {
                Message::Write(text) => {
                    piece.add(&text);
                    found += 1;
                }
                Message::Flush(done) => {
                    piece.write();
                    done();
                }
            }
        }
        piece.write();
        if found > 1 {
            #[expect(clippy::disallowed_methods, reason = "this thread runs no executor")]
            thread::sleep(GATHERING);
        }
    }
}

/// The lines of the next write. Other processes may share stderr, so it has no more bytes than a pipe keeps together.
#[derive(Default)]
struct Piece {
    text: String,
    lines: usize,
}

impl Piece {
    fn add(&mut self, text: &str) {
        if self.text.len() + text.len() > system::PIECE_BYTES_MAX {
            self.write();
        }
        self.text += text;
        self.lines += 1;
    }

    fn write(&mut self) {
        system::write_stderr(self.text.as_bytes(), None);
        self.text.clear();
        UNWRITTEN.fetch_sub(std::mem::take(&mut self.lines), Ordering::Relaxed);
    }
}
