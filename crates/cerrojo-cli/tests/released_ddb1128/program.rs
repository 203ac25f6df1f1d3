//! Today's program in a folder of its own, and raw HTTP requests to it.

use std::{
    env, fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use cerrojo_testbed::Port;
use serde_json::Value;
use tempfile::TempDir;

use crate::samples;

/// Nothing takes nearly as long, unless it is broken.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Site {
    folder: TempDir,
    store: String,
}

/// A program that runs until this is dropped.
pub(crate) struct Running(Child);

impl Site {
    /// With an embedded store.
    pub(crate) fn new() -> Self {
        let folder = samples::folder();
        let store = format!("local:{}/store", folder.path().display());
        Self { folder, store }
    }

    /// With the store of this URL. If it is empty, the arguments name the store.
    pub(crate) fn on(store: &str) -> Self {
        Self { folder: samples::folder(), store: store.to_owned() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A shell that becomes the program. In the arguments, `$0` is the program too.
    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$0\" {arguments}"), env!("CARGO_BIN_EXE_cerrojo")]);
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().starts_with("CERROJO_") {
                command.env_remove(name);
            }
        }
        command.current_dir(self.folder.path()).env("XDG_STATE_HOME", self.folder.path());
        if !self.store.is_empty() {
            command.env("CERROJO_STORE", &self.store);
        }
        command.stdin(Stdio::null());
        command
    }

    /// Runs the program to its end, checks its exit code, and returns its stdout.
    #[track_caller]
    pub(crate) fn expect(&self, code: i32, arguments: &str) -> String {
        let output = self.command(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The first object that the program prints with `--json`.
    #[track_caller]
    pub(crate) fn json(&self, code: i32, arguments: &str) -> Value {
        samples::objects(&self.expect(code, &format!("--json {arguments}"))).remove(0)
    }

    pub(crate) fn start(&self, arguments: &str) -> Running {
        Running(self.command(arguments).stdout(Stdio::null()).spawn().unwrap())
    }

    /// The first complete line of a file, once it has one.
    pub(crate) fn first_object(&self, file: &str) -> Value {
        eventually(file, || {
            let text = fs::read_to_string(self.path(file)).ok()?;
            Some(serde_json::from_str(text.split_once('\n')?.0).unwrap())
        })
    }

    /// `cerrojo serve`, once it is ready.
    pub(crate) fn serve(&self, options: &str) -> (Running, Port) {
        let port = Port::reserve().unwrap();
        let server = self.start(&format!("serve --listen {} {options} 2> log", port.address()));
        eventually("the server is ready", || {
            TcpStream::connect(port.address()).ok()?;
            (send(port.number(), "GET /readyz", &[], "").status == 200).then_some(())
        });
        (server, port)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(start.elapsed() < LIMIT, "{what}: not within {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Checks that an object has these values, and also the fields in `others`. It may have more.
#[track_caller]
pub(crate) fn has(object: &Value, values: Value, others: &str) {
    for (field, value) in values.as_object().unwrap() {
        assert_eq!(object.get(field), Some(value), "{field} of {object}");
    }
    for field in others.split_whitespace() {
        assert!(object.get(field).is_some(), "{field} of {object}");
    }
}

/// An answer whose body is still to be read.
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// In lower case.
    pub(crate) head: String,
    stream: BufReader<TcpStream>,
    unread: Vec<u8>,
}

/// Sends a request such as `GET /healthz` by HTTP/1.1, and reads the head of its answer.
pub(crate) fn send(port: u16, request: &str, headers: &[&str], body: &str) -> Answer {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let request = format!(
        "{request} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).unwrap(), 0, "{request}: {head}");
    }
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Answer { status, head: head.to_lowercase(), stream, unread: Vec::new() }
}

impl Answer {
    /// Reads more of the body. False at its end.
    fn read_more(&mut self) -> bool {
        if !self.head.contains("transfer-encoding: chunked") {
            return self.stream.read_to_end(&mut self.unread).unwrap() > 0;
        }
        let mut size = String::new();
        self.stream.read_line(&mut size).unwrap();
        let size = usize::from_str_radix(size.trim(), 16).unwrap();
        let mut chunk = vec![0; size + 2];
        self.stream.read_exact(&mut chunk).unwrap();
        self.unread.extend(&chunk[..size]);
        size > 0
    }

    pub(crate) fn line(&mut self) -> String {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                return String::from_utf8(self.unread.drain(..=end).collect()).unwrap();
            }
            assert!(self.read_more(), "the answer has ended");
        }
    }

    #[track_caller]
    pub(crate) fn json(mut self, status: u16) -> Value {
        while self.read_more() {}
        let body = String::from_utf8(self.unread).unwrap();
        assert_eq!(self.status, status, "{body}");
        let kind = if status < 400 { "application/json" } else { "application/problem+json" };
        assert!(self.head.contains(&format!("content-type: {kind}")), "{}", self.head);
        serde_json::from_str(&body).unwrap()
    }
}
