//! HTTP/1.1 on a plain socket, and checks of the answers. A test decides which bytes go out, and when the connection ends.

use std::{
    collections::BTreeSet,
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    time::Instant,
};

use cerrojo_tests::LONG;
use serde_json::Value;

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(address: &str) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(LONG))?;
        socket.set_write_timeout(Some(LONG))?;
        Ok(Self(BufReader::with_capacity(1024, socket)))
    }

    /// Sends the bytes, and ignores an error: the server may refuse a request before it has read all of it.
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        drop(self.0.get_mut().write_all(bytes.as_ref()));
        self
    }

    pub(crate) fn close_sending_side(&mut self) {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
    }

    #[track_caller]
    pub(crate) fn answer(&mut self) -> Answer {
        self.try_answer().unwrap()
    }

    pub(crate) fn try_answer(&mut self) -> io::Result<Answer> {
        let head = self.head()?;
        self.complete(head)
    }

    /// The answer must be a success that stays open.
    #[track_caller]
    pub(crate) fn stream(mut self, content_type: &str) -> Stream {
        let head = self.head().unwrap();
        assert!(head.status == 200, "{:?}", self.complete(head));
        assert_eq!(head.header("content-type"), Some(content_type));
        Stream { connection: self, unread: Vec::new(), seen: String::new() }
    }

    /// Reads until the server closes the connection. False if it stays open and silent for [`LONG`].
    pub(crate) fn is_closed_soon(&mut self) -> bool {
        let end = io::copy(&mut self.0, &mut io::sink());
        !end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    fn head(&mut self) -> io::Result<Answer> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line()?;
        }
        Ok(Answer::new(&head, ""))
    }

    fn complete(&mut self, head: Answer) -> io::Result<Answer> {
        let mut body = Vec::new();
        if let Some(length) = head.header("content-length") {
            body = self.bytes(length.parse().unwrap())?;
        } else if head.header("transfer-encoding").is_some() {
            while let Some(chunk) = self.chunk()? {
                body.extend(chunk);
            }
        }
        Ok(Answer { body: String::from_utf8(body).unwrap(), ..head })
    }

    fn chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = usize::from_str_radix(self.line()?.trim(), 16).unwrap();
        let chunk = self.bytes(length)?;
        self.line()?;
        Ok((length > 0).then_some(chunk))
    }

    fn bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    }
}

/// An open answer: a hold, or events.
pub(crate) struct Stream {
    connection: Connection,
    unread: Vec<u8>,
    /// All lines so far.
    pub(crate) seen: String,
}

impl Stream {
    /// `None` at the orderly end of the answer.
    #[track_caller]
    pub(crate) fn line(&mut self) -> Option<String> {
        self.try_line().unwrap()
    }

    pub(crate) fn try_line(&mut self) -> io::Result<Option<String>> {
        loop {
            if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                let line = String::from_utf8(self.unread.drain(..=end).collect()).unwrap();
                self.seen += &line;
                return Ok(Some(line.trim_end().to_owned()));
            }
            let Some(chunk) = self.connection.chunk()? else { return Ok(None) };
            self.unread.extend(chunk);
        }
    }

    /// The next line of a hold, which must be this event. Lines `held` before it are skipped.
    #[track_caller]
    pub(crate) fn expect(&mut self, event: &str) -> Value {
        let start = Instant::now();
        loop {
            let line: Value = serde_json::from_str(&self.line().unwrap()).unwrap();
            if line["event"] == event {
                return line;
            }
            assert!(line["event"] == "held" && start.elapsed() < LONG, "no {event}: {line}");
        }
    }

    /// The name and data of the next server-sent event.
    #[track_caller]
    pub(crate) fn event(&mut self) -> (String, Value) {
        let (start, mut name) = (Instant::now(), String::new());
        loop {
            match self.line().unwrap().split_once(": ") {
                Some(("event", event)) => event.clone_into(&mut name),
                Some(("data", data)) => return (name, serde_json::from_str(data).unwrap()),
                _ => assert!(start.elapsed() < LONG, "no event after {}", self.seen),
            }
        }
    }

    /// Reads until the answer ends in any way.
    #[track_caller]
    pub(crate) fn await_end(&mut self) {
        let start = Instant::now();
        while let Ok(Some(_)) = self.try_line() {
            assert!(start.elapsed() < LONG, "the answer goes on");
        }
        assert!(start.elapsed() < LONG, "the answer stays open");
    }
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn new(head: &str, body: &str) -> Self {
        let status = head.split_whitespace().nth(1).and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("no status line: {head:?}"));
        Self { status, head: head.to_owned(), body: body.to_owned() }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// The body of an answer that must be a success.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        let seen = (self.status, self.header("content-type"));
        assert_eq!(seen, (200, Some("application/json")), "{self:?}");
        serde_json::from_str(&self.body).unwrap()
    }

    /// The body of an answer that must be this error.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16, kind: &str) -> Value {
        let seen = (self.status, self.header("content-type"));
        assert_eq!(seen, (status, Some("application/problem+json")), "{self:?}");
        let problem: Value = serde_json::from_str(&self.body).unwrap();
        assert!(problem["status"] == status && problem["kind"] == kind, "{problem}");
        assert!(!text(&problem["title"]).is_empty() && !text(&problem["detail"]).is_empty());
        problem
    }

    /// Asserts that the answer is `invalid`, and that its `detail` has the word.
    #[track_caller]
    pub(crate) fn invalid(&self, status: u16, word: &str) {
        let problem = self.problem(status, "invalid");
        assert!(text(&problem["detail"]).contains(word), "`{word}` is not in {problem}");
    }
}

#[track_caller]
pub(crate) fn text(value: &Value) -> &str {
    let Some(text) = value.as_str() else { panic!("{value} is no text") };
    text
}

/// The object has these fields and no others.
#[track_caller]
pub(crate) fn assert_fields(object: &Value, names: &str) {
    let found: BTreeSet<_> = object.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(found, names.split_whitespace().collect());
}
