//! A web server on loopback that notes what it is asked for.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

pub(crate) struct Site {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: HashMap<String, String>,
    asked: Vec<String>,
}

impl Site {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let site = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&site.state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A browser also opens connections that it never uses.
                let state = Arc::clone(&state);
                thread::spawn(move || answer(&stream, &state));
            }
        });
        site
    }

    /// Returns the file's address.
    pub(crate) fn add(&self, path: &str, content: &str) -> String {
        self.state.lock().unwrap().files.insert(path.to_owned(), content.to_owned());
        format!("http://{}{path}", self.address)
    }

    pub(crate) fn asked(&self) -> Vec<String> {
        self.state.lock().unwrap().asked.clone()
    }
}

fn answer(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
    state.lock().unwrap().asked.push(path.to_owned());
    let file = state.lock().unwrap().files.get(path).cloned();
    let status = if file.is_some() { "200 OK" } else { "404 Not Found" };
    let kind = if path.ends_with(".svg") { "image/svg+xml" } else { "text/html" };
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nConnection: close\r\n\r\n");
    stream.write_all((head + &file.unwrap_or_default()).as_bytes())
}
