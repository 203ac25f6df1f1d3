//! Answers requests by a function, with one thread for each connection.

use std::{
    io::{self, BufReader, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Arc, Weak},
    thread,
};

use super::message::{Request, Response};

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

    /// Its port.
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
        if response.is_last {
            return Ok(());
        }
    }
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
