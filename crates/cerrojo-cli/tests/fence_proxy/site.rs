//! A proxy, and a service that the test plays by hand.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
};

use cerrojo_testbed::Process;
use cerrojo_tests::{LONG, Outcome, block_until};
use tempfile::TempDir;

pub(crate) const STORE: &str = "0a1b2c3d4e5f60718293a4b5c6d7e8f9";
pub(crate) const DONE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone";

/// The command `cerrojo fence`, with this folder as its home.
pub(crate) fn fence(home: &Path) -> Command {
    let mut command = Command::new("env");
    command.env_clear().env("HOME", home).current_dir(home);
    command.args(["--default-signal", env!("CARGO_BIN_EXE_cerrojo"), "fence"]);
    command
}

/// Returns the proxy with its address.
pub(crate) fn start(command: &mut Command) -> io::Result<(Process, String)> {
    let proxy = Process::spawn(command.env("CERROJO_LOG", "off"))?;
    let line = proxy.line(LONG)?;
    Ok((proxy, line.split_once("http://").unwrap().1.split(' ').next().unwrap().to_owned()))
}

pub(crate) struct Site {
    pub(crate) proxy: Process,
    pub(crate) address: String,
    pub(crate) to: String,
    service: TcpListener,
    home: TempDir,
}

impl Site {
    pub(crate) fn new(prefix: &str, options: &[&str]) -> Outcome<Self> {
        let (service, home) = (TcpListener::bind("127.0.0.1:0")?, tempfile::tempdir()?);
        service.set_nonblocking(true)?;
        let to = format!("http://{}{prefix}", service.local_addr()?);
        let (proxy, address) = start(proxy_command(home.path(), &to).args(options))?;
        Ok(Self { proxy, address, to, service, home })
    }

    /// Starts another proxy with the same state. The earlier one is killed.
    pub(crate) fn restart(&mut self, options: &[&str]) -> Outcome {
        (self.proxy, self.address) =
            start(proxy_command(self.home.path(), &self.to).args(options))?;
        Ok(())
    }

    pub(crate) fn reopen(&self, arguments: &[&str]) -> Outcome<String> {
        let output =
            fence(self.home.path()).args(["reopen", "--to", &self.to]).args(arguments).output()?;
        assert!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(crate) fn put(&self, path: &str, token: u64) -> Outcome<TcpStream> {
        send(
            &self.address,
            &format!("{}Content-Length: 0\r\n\r\n", head(&format!("PUT {path}"), token)),
        )
    }

    /// The next request that reaches the service.
    pub(crate) fn arrival(&self) -> Outcome<Arrival> {
        let mut arrival = self.arrival_of_head()?;
        let length = arrival
            .head
            .lines()
            .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
        arrival.body = vec![0; length.unwrap_or(0)];
        arrival.connection.read_exact(&mut arrival.body)?;
        Ok(arrival)
    }

    /// The next request that reaches the service, with its body still unread.
    pub(crate) fn arrival_of_head(&self) -> Outcome<Arrival> {
        let mut accepted = None;
        block_until("a request reaches the service", || {
            accepted = self.service.accept().ok();
            accepted.is_some()
        });
        Arrival::on(accepted.unwrap().0)
    }

    pub(crate) fn has_no_arrival(&self) -> bool {
        self.service.accept().is_err()
    }

    /// A request that passes, and is answered.
    pub(crate) fn passes(&self, path: &str, token: u64) -> Outcome {
        let client = self.put(path, token)?;
        self.arrival()?.answer(DONE)?;
        assert_eq!(status(client)?, "200");
        Ok(())
    }
}

pub(crate) fn proxy_command(home: &Path, to: &str) -> Command {
    let mut command = fence(home);
    command.args(["proxy", "--listen", "127.0.0.1:0", "--to", to]);
    command
}

/// A request without the end of its headers.
pub(crate) fn head(method_and_path: &str, token: u64) -> String {
    let grant = format!("Fencing-Token: {token}\r\nFencing-Store: {STORE}");
    format!("{method_and_path} HTTP/1.1\r\nHost: front\r\nConnection: close\r\n{grant}\r\n")
}

pub(crate) fn send(address: &str, request: &str) -> Outcome<TcpStream> {
    let mut client = TcpStream::connect(address)?;
    client.set_read_timeout(Some(LONG))?;
    client.write_all(request.as_bytes())?;
    Ok(client)
}

pub(crate) fn status(client: TcpStream) -> Outcome<String> {
    Ok(io::read_to_string(client)?.split(' ').nth(1).ok_or("no answer")?.to_owned())
}

/// A request in the service.
pub(crate) struct Arrival {
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
    pub(crate) connection: TcpStream,
}

impl Arrival {
    fn on(connection: TcpStream) -> Outcome<Self> {
        connection.set_read_timeout(Some(LONG))?;
        let (mut reader, mut head) = (BufReader::with_capacity(1, &connection), String::new());
        while reader.read_line(&mut head)? > 2 {}
        Ok(Self { head, body: Vec::new(), connection })
    }

    pub(crate) fn answer(mut self, text: &str) -> Outcome {
        Ok(self.connection.write_all(text.as_bytes())?)
    }
}
