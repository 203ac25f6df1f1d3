//! The calls on one stream: they are written in order, and each answer goes to the oldest call that has none.
//!
//! The crate `redis` encodes the commands and parses the answers. Its own multiplexed connection sends nothing before the answer to
//! `HELLO` has come, and passes each call to another task. Here a caller that is alone writes to the stream itself. Nothing is
//! ever sent twice.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io, mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use futures_util::task::AtomicWaker;
use redis::{Cmd, PushInfo, PushKind, RedisError, RedisResult, Value};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    runtime::{self, Handle},
    sync::oneshot,
};

use crate::{
    clock::Instant,
    runtime::{mutex::Mutex, on_drop::OnDrop, process::Process},
    spi::CALL_LIMIT,
};

/// How many bytes a read has room for, at least.
const READ_BYTES_MIN: usize = 8 * 1024;
/// How much room an empty buffer keeps.
const KEPT_BYTES_MAX: usize = 128 * 1024;

pub(super) type Reader = Pin<Box<dyn AsyncRead + Send>>;
pub(super) type Writer = Pin<Box<dyn AsyncWrite + Send>>;

/// Handles the server's push messages, and the end of the connection. Must not block.
pub(crate) type Listener = Arc<dyn Fn(PushInfo) + Send + Sync>;

/// Takes one answer, and must not block. It is dropped without a call if the connection ends first.
type Receiver = Box<dyn FnOnce(RedisResult<Value>) + Send>;

/// The writing side of a connection, and its calls that await an answer.
pub(super) struct Wire {
    process: Process,
    /// The runtime of the connection's task.
    runtime: Option<runtime::Id>,
    /// `None`: the connection has ended.
    output: Mutex<Option<Output>>,
    /// Oldest first. It grows only while `output` is locked, so it has the order of the commands.
    awaited: Mutex<VecDeque<Receiver>>,
    /// Whether the connection's task has something to write.
    is_due: AtomicBool,
    task: AtomicWaker,
}

struct Output {
    writer: Writer,
    unwritten: Vec<u8>,
    /// Whether a write has failed. No other may follow it, since it may have ended within a command.
    has_failed: bool,
    /// Since when the stream has taken no byte, though there are some.
    stuck_since: Option<Instant>,
}

/// Commands that leave together. No other command gets in between, or before them.
pub(super) struct Flight<'a> {
    wire: &'a Wire,
    output: &'a mut Output,
}

impl Flight<'_> {
    pub(super) fn add(
        &mut self,
        command: &Cmd,
        receiver: impl FnOnce(RedisResult<Value>) + Send + 'static,
    ) {
        command.write_packed_command(&mut self.output.unwritten);
        self.wire.awaited.lock().push_back(Box::new(receiver));
    }
}

impl Wire {
    /// Also returns the connection's task, which reads the answers. The connection ends when that task ends or is dropped.
    pub(super) fn new(
        (reader, writer): (Reader, Writer),
        listener: Option<Listener>,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + 'static) {
        let output = Output { writer, unwritten: Vec::new(), has_failed: false, stuck_since: None };
        let wire = Arc::new(Self {
            process: Process::this(),
            runtime: current_runtime(),
            output: Mutex::new(Some(output)),
            awaited: Mutex::default(),
            is_due: AtomicBool::default(),
            task: AtomicWaker::new(),
        });
        let (served, closed) = (Arc::clone(&wire), Arc::clone(&wire));
        let close = OnDrop::new(move || closed.close());
        let task = async move {
            let _close = close;
            served.serve(reader, listener.unwrap_or_else(|| Arc::new(drop))).await;
        };
        (wire, task)
    }

    /// Sends the command, whether or not the future is polled. While other calls are under way the connection's task writes it,
    /// together with those that come until then.
    pub(super) fn ask(&self, command: &Cmd) -> impl Future<Output = RedisResult<Value>> + use<> {
        let (reply, answer) = oneshot::channel();
        let is_alone = || self.awaited.lock().is_empty();
        self.put(is_alone, move |flight| flight.add(command, |answer| drop(reply.send(answer))));
        async { answer.await.map_err(|_| closed())? }
    }

    /// Writes the commands that `fill` adds, at once. If the connection has ended, `fill` is not called.
    pub(super) fn send(&self, fill: impl FnOnce(&mut Flight<'_>)) {
        self.put(|| true, fill);
    }

    fn put(&self, is_to_write_now: impl FnOnce() -> bool, fill: impl FnOnce(&mut Flight<'_>)) {
        // A forked child shares the socket. If it wrote, the parent's later calls would each get the answer of another. Its call is
        // left to time out, since an error would make it connect again on the parent's runtime.
        if self.process.is_forked() {
            return mem::forget(fill);
        }
        // Another runtime than the caller's may be idle. Then nobody would read the answer, or give back a lock that was granted.
        let writes_now = is_to_write_now() && current_runtime() == self.runtime;
        let mut output = self.output.lock();
        let Some(open) = output.as_mut() else { return };
        fill(&mut Flight { wire: self, output: open });
        let is_written =
            writes_now && open.write(&mut Context::from_waker(Waker::noop())).is_ready();
        drop(output);
        if !is_written {
            self.is_due.store(true, Ordering::Release);
            self.task.wake();
        }
    }

    async fn serve(&self, reader: Reader, listener: Listener) {
        // It reads even while it cannot write: the server may be waiting for that.
        let error = tokio::select! {
            biased;
            error = self.read(reader, &listener) => error,
            error = poll_fn(|context| self.write_when_due(context)) => error,
        };
        listener(PushInfo { kind: PushKind::Disconnection, data: Vec::new() });
        self.answer(Err(error));
    }

    /// Ready when the stream has been stuck for too long. Callers that give up early count no timeout, and their commands would pile up.
    fn write_when_due(&self, context: &mut Context<'_>) -> Poll<RedisError> {
        self.task.register(context.waker());
        if self.is_due.swap(false, Ordering::Acquire)
            && let Some(output) = self.output.lock().as_mut()
            && output.write(context).is_pending()
        {
            self.is_due.store(true, Ordering::Release);
            let now = Instant::now();
            if now.since(*output.stuck_since.get_or_insert(now)) >= CALL_LIMIT {
                return Poll::Ready(io::Error::from(io::ErrorKind::TimedOut).into());
            }
        }
        Poll::Pending
    }

    /// Passes on all that the server sends. Returns why the connection has ended.
    async fn read(&self, mut reader: Reader, listener: &Listener) -> RedisError {
        let mut input = Vec::new();
        loop {
            input.reserve(READ_BYTES_MIN);
            match reader.read_buf(&mut input).await {
                Ok(0) => return closed(),
                Ok(_) => {}
                Err(error) => return error.into(),
            }
            let mut rest = input.as_slice();
            while let Some((value, after)) = split_value(rest) {
                rest = after;
                match parse(value) {
                    // That is how the server answers SUBSCRIBE.
                    Ok(Value::Push { kind: PushKind::Subscribe, .. }) => {
                        self.answer(Ok(Value::Okay));
                    }
                    Ok(Value::Push { kind, data }) => listener(PushInfo { kind, data }),
                    Ok(answer) => self.answer(answer.extract_error()),
                    Err(error) => return error,
                }
            }
            let used = input.len() - rest.len();
            discard(&mut input, used);
        }
    }

    fn answer(&self, answer: RedisResult<Value>) {
        let oldest = self.awaited.lock().pop_front();
        if let Some(receiver) = oldest {
            receiver(answer);
        }
    }

    fn close(&self) {
        let output = self.output.lock().take();
        let awaited = mem::take(&mut *self.awaited.lock());
        drop((output, awaited));
    }
}

impl Output {
    /// An error is left to the reading side, which also gets what the server has said before it closed the connection.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.has_failed = self.has_failed || ready!(self.try_to_write(context)).is_err();
        discard(&mut self.unwritten, usize::MAX);
        Poll::Ready(())
    }

    fn try_to_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            match ready!(self.writer.as_mut().poll_write(context, &self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => discard(&mut self.unwritten, written),
            }
            self.stuck_since = None;
        }
        self.writer.as_mut().poll_flush(context)
    }
}

fn current_runtime() -> Option<runtime::Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

/// Removes up to `count` bytes from the start.
fn discard(buffer: &mut Vec<u8>, count: usize) {
    buffer.drain(..count.min(buffer.len()));
    if buffer.is_empty() {
        buffer.shrink_to(KEPT_BYTES_MAX);
    }
}

/// The error of a call whose connection has ended.
pub(super) fn closed() -> RedisError {
    io::Error::from(io::ErrorKind::BrokenPipe).into()
}

/// Splits after the first value of RESP3. `None`: it has not arrived whole. Bytes of another protocol count as one value, which the
/// parser refuses.
fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut rest, mut missing) = (bytes, 1_usize);
    while missing > 0 {
        let (kind, after) = rest.split_first()?;
        if !b"+-:_,#($=!*~>%|".contains(kind) {
            return Some((bytes, &[]));
        }
        let (line, after) = after.split_at(after.windows(2).position(|pair| pair == b"\r\n")?);
        // A null of RESP2 has the length -1.
        let (blob, parts) = match (kind, number::<usize>(line)) {
            (b'$' | b'=' | b'!', Some(length)) => (length.saturating_add(2), 0),
            (b'*' | b'~' | b'>', Some(count)) => (0, count),
            (b'%', Some(count)) => (0, count.saturating_mul(2)),
            // The attributes stand before the value that they describe.
            (b'|', Some(count)) => (0, count.saturating_mul(2).saturating_add(1)),
            _ => (0, 0),
        };
        rest = after.get(blob.saturating_add(2)..)?;
        missing = (missing - 1).saturating_add(parts);
    }
    Some(bytes.split_at(bytes.len() - rest.len()))
}

/// Most answers are one number. The crate's parser would allocate several times for it.
fn parse(value: &[u8]) -> RedisResult<Value> {
    let digits = value.strip_prefix(b":").and_then(|line| line.strip_suffix(b"\r\n"));
    digits.and_then(number).map_or_else(|| redis::parse_redis_value(value), |it| Ok(Value::Int(it)))
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use redis::ErrorKind;
    use tokio::io::{AsyncWriteExt, DuplexStream};

    use super::*;

    const VALUES: [&[u8]; 15] = [
        b":-1\r\n",
        b"+OK\r\n",
        b"-NOSCRIPT no such script\r\n",
        b"_\r\n",
        b"#t\r\n",
        b",1.5\r\n",
        b"$-1\r\n",
        b"$0\r\n\r\n",
        b"$6\r\n\r\n*9\r\n\r\n",
        b"=7\r\ntxt:a\r\n\r\n",
        b"*0\r\n",
        b"*3\r\n:0\r\n*1\r\n$1\r\n:\r\n_\r\n",
        b"%2\r\n+a\r\n~1\r\n:1\r\n+b\r\n*0\r\n",
        b"|1\r\n+a\r\n:1\r\n:2\r\n",
        b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n",
    ];

    #[test]
    fn a_value_is_found_only_when_it_is_whole_and_is_read_as_the_crate_reads_it() {
        for value in VALUES {
            let shown = value.escape_ascii();
            for length in 0..value.len() {
                assert_eq!(split_value(&value[..length]), None, "{length} bytes of {shown}");
            }
            let followed = [value, b":7\r\n"].concat();
            assert_eq!(split_value(&followed), Some((value, b":7\r\n".as_slice())), "{shown}");
            assert_eq!(parse(value).unwrap(), redis::parse_redis_value(value).unwrap(), "{shown}");
        }
    }

    #[test]
    fn another_protocol_is_an_error_and_an_absurd_length_is_never_whole() {
        for bytes in [b"HTTP/1.1 400".as_slice(), b"*2\r\n:1\r\n\x15\x03", b":x\r\n", b"$x\r\n"] {
            let (value, _) = split_value(bytes).unwrap();
            assert_eq!(parse(value).unwrap_err().kind(), ErrorKind::Parse);
        }
        for kind in ["$", "*", "%", "|"] {
            assert_eq!(split_value(format!("{kind}{}\r\n:1\r\n", usize::MAX).as_bytes()), None);
        }
    }

    /// The stream carries 7 bytes at a time, so most writes and reads are partial.
    fn narrow(listener: Option<Listener>) -> (Arc<Wire>, DuplexStream) {
        let (near, far) = tokio::io::duplex(7);
        let (reader, writer) = tokio::io::split(near);
        let (wire, task) = Wire::new((Box::pin(reader), Box::pin(writer)), listener);
        tokio::spawn(task);
        (wire, far)
    }

    async fn expect(far: &mut DuplexStream, command: &Cmd) {
        let mut sent = vec![0; command.get_packed_command().len()];
        far.read_exact(&mut sent).await.unwrap();
        assert_eq!(sent, command.get_packed_command());
    }

    #[tokio::test]
    async fn each_call_gets_its_own_answer_among_pushes_and_dropped_calls() {
        let pushed = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&pushed);
        let (wire, mut far) = narrow(Some(Arc::new(move |_| *counted.lock() += 1)));
        let commands: Vec<_> =
            (0..50).map(|number| redis::cmd("ECHO").arg(number).take()).collect();
        let calls: Vec<_> = commands.iter().map(|command| wire.ask(command)).collect();
        let kept: Vec<_> = calls.into_iter().step_by(2).collect();
        for (number, command) in commands.iter().enumerate() {
            expect(&mut far, command).await;
            far.write_all(VALUES[14]).await.unwrap();
            far.write_all(format!(":{number}\r\n").as_bytes()).await.unwrap();
        }
        let answers: Vec<_> = join_all(kept).await.into_iter().map(Result::unwrap).collect();
        assert_eq!(answers, (0..50).step_by(2).map(Value::Int).collect::<Vec<_>>());
        assert!(*pushed.lock() >= 49);
    }

    #[tokio::test]
    async fn what_the_server_says_before_it_closes_is_the_first_answer_and_all_others_fail() {
        let (wire, mut far) = narrow(None);
        let ping = redis::cmd("PING");
        let (first, second) = (wire.ask(&ping), wire.ask(&ping));
        far.write_all(b"-DENIED protected mode\r\n").await.unwrap();
        drop(far);
        assert_eq!(first.await.unwrap_err().code(), Some("DENIED"));
        assert!(second.await.unwrap_err().is_io_error());
        assert!(wire.ask(&ping).await.unwrap_err().is_io_error());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_takes_nothing_ends_at_the_next_call_after_the_limit() {
        let ((wire, _far), ping) = (narrow(None), redis::cmd("PING"));
        drop(wire.ask(&ping));
        crate::clock::sleep(CALL_LIMIT * 2).await;
        assert!(crate::clock::within(CALL_LIMIT, wire.ask(&ping)).await.unwrap().is_err());
    }

    #[test]
    fn a_caller_on_another_runtime_writes_nothing_while_the_connections_runtime_is_idle() {
        let paused =
            || runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let (idle, other) = (paused().unwrap(), paused().unwrap());
        let (wire, mut far) = idle.block_on(async { narrow(None) });
        other.block_on(async {
            drop(wire.ask(&redis::cmd("PING")));
            assert!(crate::clock::within(CALL_LIMIT, far.read(&mut [0; 7])).await.is_err());
        });
    }

    #[tokio::test]
    async fn a_forked_child_writes_nothing() {
        let (near, mut far) = tokio::io::duplex(100);
        let (reader, writer) = tokio::io::split(near);
        let (wire, task) = Wire::new((Box::pin(reader), Box::pin(writer)), None);
        let output = Mutex::new(wire.output.lock().take());
        drop(task);
        let of_parent =
            Wire { process: Process::other(), output, ..Arc::into_inner(wire).unwrap() };
        drop((of_parent.ask(&redis::cmd("PING")), of_parent));
        assert_eq!(far.read(&mut [0; 100]).await.unwrap(), 0);
    }
}
