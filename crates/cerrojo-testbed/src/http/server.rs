//! A small HTTP/1.1 server with one thread for each connection, and its requests and responses.
//!
//! The length of a request must be in `Content-Length`.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::fd::AsFd,
    sync::{Arc, Weak},
    thread,
};

use rustix::event::{PollFd, PollFlags, poll};

use crate::daemon::LIMIT;

/// `None` closes the connection without an answer.
type Handler = dyn Fn(Request) -> Option<Response> + Send + Sync;

/// A server on 127.0.0.1. It answers nothing more once it is dropped.
pub struct HttpServer {
    port: u16,
    handler: Option<Arc<Handler>>,
}

impl HttpServer {
    /// Listens on a free port. Where `handler` returns `None`, the connection is closed without an answer.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn start(
        handler: impl Fn(Request) -> Option<Response> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (listener, handler): (_, Arc<Handler>) =
            (TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, Arc::new(handler));
        let (port, weak) = (listener.local_addr()?.port(), Arc::downgrade(&handler));
        thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| weak.strong_count() > 0).flatten() {
                let weak = weak.clone();
                thread::spawn(move || serve(&stream, &weak));
            }
        });
        Ok(Self { port, handler: Some(handler) })
    }

    /// The server's port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

fn serve(mut stream: &TcpStream, handler: &Weak<Handler>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let request = Request::read(&mut reader)?;
        let is_last = request.header("connection") == Some("close");
        let Some(response) = handler.upgrade().and_then(|handler| handler(request)) else {
            return Ok(());
        };
        let response = if is_last { response.closing() } else { response };
        stream.write_all(&response.bytes)?;
        if let Some(rest) = &response.rest {
            return stream_on(rest, stream, handler);
        }
        if response.is_last {
            return Ok(());
        }
    }
}

/// Copies an endless answer, until either side closes its connection or the server is dropped.
fn stream_on(mut from: &TcpStream, mut to: &TcpStream, handler: &Weak<Handler>) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    // A client sends nothing during an answer. So its socket is readable only when it has left.
    while await_input([from, to])? == [true, false] && handler.strong_count() > 0 {
        match from.read(&mut buffer)? {
            0 => break,
            count => to.write_all(buffer.get(..count).unwrap_or_default())?,
        }
    }
    Ok(())
}

/// Waits until a socket has bytes to read or is closed, and says which ones do.
pub(crate) fn await_input(sockets: [&TcpStream; 2]) -> io::Result<[bool; 2]> {
    let mut polled = sockets.map(|socket| PollFd::from_borrowed_fd(socket.as_fd(), PollFlags::IN));
    rustix::io::retry_on_intr(|| poll(&mut polled, None))?;
    Ok(polled.map(|socket| !socket.revents().is_empty()))
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.handler = None;
        // Wakes the thread that listens.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

impl std::fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("HttpServer").field(&self.port).finish()
    }
}

/// A request to an [`HttpServer`].
#[derive(Clone, Debug)]
pub struct Request {
    /// Such as `PUT`.
    pub method: String,
    /// The path and the query, as they were sent.
    pub target: String,
    /// With names in lower case.
    pub headers: Vec<(String, String)>,
    /// Empty if there is none.
    pub body: Vec<u8>,
}

impl Request {
    /// A request without a body, for 127.0.0.1.
    #[must_use]
    pub fn new(method: &str, target: &str) -> Self {
        let request = Self {
            method: method.into(),
            target: target.into(),
            headers: Vec::new(),
            body: Vec::new(),
        };
        request.with_header("host", "127.0.0.1")
    }

    /// With one more header, whose name is in lower case.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The value of the header with this name in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Whether this is a watch of Kubernetes, whose answer does not end.
    #[must_use]
    pub fn is_watch(&self) -> bool {
        let query = self.target.split_once('?').map_or("", |(_, query)| query);
        query.split('&').any(|pair| ["watch=true", "watch=1"].contains(&pair))
    }

    pub(super) fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let mut lines = from.by_ref().lines();
        let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
        let mut words = first.split(' ');
        let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
        let mut request = Self { headers: Vec::new(), ..Self::new(method, target) };
        while let Some((name, value)) =
            lines.next().ok_or(io::ErrorKind::UnexpectedEof)??.split_once(':')
        {
            request = request.with_header(&name.to_ascii_lowercase(), value.trim());
        }
        let length = request.header("content-length").map_or(Ok(0), str::parse);
        request.body = vec![0; length.map_err(io::Error::other)?];
        from.read_exact(&mut request.body).map(|()| request)
    }

    /// Sends the request to this port of 127.0.0.1, on a connection of its own. For a [watch](Self::is_watch) that is
    /// accepted, it returns once the headers have come.
    ///
    /// # Errors
    ///
    /// When no whole answer comes.
    pub fn send(&self, port: u16) -> io::Result<Response> {
        let mut head = format!("{} {} HTTP/1.1\r\nconnection: close\r\n", self.method, self.target);
        let own = ["connection", "content-length"];
        for (name, value) in self.headers.iter().filter(|(name, _)| !own.contains(&name.as_str())) {
            head += &format!("{name}: {value}\r\n");
        }
        head += &format!("content-length: {}\r\n\r\n", self.body.len());
        let (mut stream, mut bytes) =
            (TcpStream::connect((Ipv4Addr::LOCALHOST, port))?, Vec::new());
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(&[head.as_bytes(), &self.body].concat())?;
        // SeaweedFS does not always close the connection after its answer.
        let mut buffer = [0; 16 << 10];
        while !is_whole(&bytes) {
            if self.is_watch() && bytes.starts_with(b"HTTP/1.1 200") && head_end(&bytes).is_some() {
                return Ok(Response { bytes, rest: Some(Arc::new(stream)), is_last: true });
            }
            match stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => bytes.extend(buffer.iter().take(count)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Response { bytes, rest: None, is_last: true })
    }
}

/// Where the body of a response begins.
fn head_end(bytes: &[u8]) -> Option<usize> {
    bytes.windows(4).position(|four| four == b"\r\n\r\n").map(|at| at + 4)
}

/// Whether these bytes are a response that shows its own end.
fn is_whole(bytes: &[u8]) -> bool {
    let Some(end) = head_end(bytes) else { return false };
    let (head, body) = bytes.split_at(end);
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    let header = |name| head.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
    match (header("content-length:"), header("transfer-encoding:")) {
        (_, Some(_)) => bytes.ends_with(b"\r\n0\r\n\r\n"),
        (Some(length), _) => length.parse() == Ok(body.len()),
        _ => head.starts_with("http/1.1 204"),
    }
}

/// A whole response, as it is sent.
#[derive(Clone, Debug)]
pub struct Response {
    pub(super) bytes: Vec<u8>,
    /// The connection on which the answer to a watch goes on.
    rest: Option<Arc<TcpStream>>,
    /// Whether the connection is closed after this response.
    is_last: bool,
}

impl Response {
    /// A response with these headers, and with `Content-Length`.
    #[must_use]
    pub fn new(status: u16, headers: &[(&str, String)], body: impl AsRef<[u8]>) -> Self {
        let lines: String =
            headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let head =
            format!("HTTP/1.1 {status} \r\n{lines}content-length: {}\r\n\r\n", body.as_ref().len());
        Self { bytes: [head.as_bytes(), body.as_ref()].concat(), rest: None, is_last: false }
    }

    /// An error as object stores send it.
    #[must_use]
    pub fn error(status: u16, code: &str) -> Self {
        Self::new(status, &[], format!("<Error><Code>{code}</Code></Error>"))
    }

    fn closing(mut self) -> Self {
        let after_status =
            self.bytes.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.bytes.splice(after_status..after_status, *b"connection: close\r\n");
        Self { is_last: true, ..self }
    }

    /// What follows the headers.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        head_end(&self.bytes).and_then(|end| self.bytes.get(end..)).unwrap_or_default()
    }

    /// The body, without the lengths of its chunks if it has any.
    pub(crate) fn content(&self) -> io::Result<Vec<u8>> {
        let (head, mut body) = self.bytes.split_at(head_end(&self.bytes).unwrap_or_default());
        if !String::from_utf8_lossy(head).to_ascii_lowercase().contains("transfer-encoding:") {
            return Ok(body.to_vec());
        }
        let mut content = Vec::new();
        loop {
            let mut line = String::new();
            body.read_line(&mut line)?;
            match u64::from_str_radix(line.trim_end(), 16).map_err(io::Error::other)? {
                0 => return Ok(content),
                length => body.by_ref().take(length).read_to_end(&mut content)?,
            };
            body.read_exact(&mut [0; 2])?;
        }
    }

    /// The response's status code, or 0 if it has none.
    #[must_use]
    pub fn status(&self) -> u16 {
        let digits = self.bytes.get(9..12).and_then(|digits| str::from_utf8(digits).ok());
        digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
    }
}
