//! A client's connection to the storage.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpStream},
    time::Duration,
};

use cerrojo::Instant;

use super::messages::{Counter, Reply, Request};

/// A blocking connection. After an error the outcome is unknown, and the next access connects again.
#[derive(Debug)]
pub(crate) struct Link {
    client: String,
    port: u16,
    limit: Duration,
    stream: Option<BufReader<TcpStream>>,
}

impl Link {
    /// `limit` is how long it waits for an answer.
    pub(crate) fn new(client: &str, port: u16, limit: Duration) -> Self {
        Self { client: client.to_owned(), port, limit, stream: None }
    }

    /// The value; `None` if the fence refuses the token.
    pub(crate) fn read(&mut self, counter: &Counter) -> io::Result<Option<u64>> {
        self.ask(counter, None)
    }

    /// Writes one more than the value that was `read`, and returns that; `None` if the fence refuses the token.
    pub(crate) fn write_next(&mut self, counter: &Counter, read: u64) -> io::Result<Option<u64>> {
        self.ask(counter, Some(read))
    }

    fn ask(&mut self, counter: &Counter, after: Option<u64>) -> io::Result<Reply> {
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        let (client, sent_ns) = (self.client.clone(), Instant::now().as_nanos());
        let request = Request { client, sent_ns, counter: counter.clone(), after };
        stream.get_mut().write_all((serde_json::to_string(&request)? + "\n").as_bytes())?;
        let mut line = String::new();
        stream.read_line(&mut line)?;
        let reply = serde_json::from_str(&line)?;
        self.stream = Some(stream);
        Ok(reply)
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.limit))?;
        Ok(BufReader::new(stream))
    }
}
