//! Two `cerrojo serve` on one PostgreSQL, behind nginx with its defaults.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    net::TcpStream,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo_testbed::{Direction, Nginx, Port, Process, Proxy, temporary_folder};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    control::{self, Ability, Servers, Way, hosts, member, numbered, unable},
    kind::{Kind, find_command, missing_programs},
    postgres::Postgres,
};
use crate::interrupt;

/// How long a step may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The pause between two requests that ask whether a server serves.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Only the lock servers get faults. Clients reach them by the one port of nginx.
#[derive(Debug)]
pub(crate) struct BehindNginx {
    nginx: Nginx,
    servers: Vec<LockServer>,
    store: Postgres,
    /// Holds the logs of the lock servers.
    _folder: TempDir,
}

#[derive(Debug)]
struct LockServer {
    process: Mutex<Option<Process>>,
    program: PathBuf,
    port: Port,
    /// The server's own path to the store, on which it is cut off.
    to_store: Proxy,
    store_url: String,
    log: PathBuf,
}

impl BehindNginx {
    pub(crate) fn start() -> io::Result<Self> {
        let missing = |advice| io::Error::new(io::ErrorKind::NotFound, advice);
        let programs = [Kind::Postgres.programs(), &[("nginx", "nginx-light")]].concat();
        if let Some(advice) = missing_programs(&programs) {
            return Err(missing(advice));
        }
        let folder = temporary_folder("lab-servers-")?;
        let advice =
            "the lock servers need `cerrojo` of this version beside the lab, or on the PATH";
        let program = find_command(folder.path()).ok_or_else(|| missing(advice.to_owned()))?;
        let store = Postgres::start()?;
        let start = |name: String| LockServer::start(&program, &store, folder.path().join(name));
        let servers = names().into_iter().map(start).collect::<io::Result<Vec<_>>>()?;
        let addresses = Vec::from_iter(servers.iter().map(|server| server.port.address()));
        let nginx = Nginx::before(&Vec::from_iter(addresses.iter().map(String::as_str)))?;
        Ok(Self { nginx, servers, store, _folder: folder })
    }
}

fn names() -> Vec<String> {
    numbered("server", 2)
}

impl Servers for BehindNginx {
    fn names(&self) -> Vec<String> {
        names()
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.nginx.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        format!("http://{}", hosts(ports))
    }

    fn can(&self, ability: Ability) -> bool {
        ability == Ability::Isolate
    }

    fn await_ready(&self) -> io::Result<()> {
        self.servers.iter().try_for_each(|server| {
            await_answer("a lock server's store", || get(&server.port.address(), "/readyz").is_ok())
        })
    }

    /// After a server has refused a connection, nginx does not use it for 10 s.
    fn await_in_use(&self) -> io::Result<()> {
        self.servers.iter().try_for_each(|server| {
            let name = server_at(&server.port.address())?;
            let answers = || server_at(&self.nginx.address()).is_ok_and(|it| it == name);
            await_answer("nginx to use both lock servers", answers)
        })
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        member(&self.servers, server)?.signal(Process::freeze)
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        member(&self.servers, server)?.signal(Process::thaw)
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        let process = member(&self.servers, server)?.process().take();
        process.map_or(Ok(()), |mut process| process.kill().map(drop))
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        member(&self.servers, server)?.restart()
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(unable(Ability::Clock))
    }

    /// The only peer of a lock server is its store.
    fn isolate(&self, server: usize, way: Way) -> io::Result<()> {
        let directions: &[_] = match way {
            Way::Out => &[Direction::ToServer],
            Way::In => &[Direction::ToClient],
            Way::Both => &[Direction::ToServer, Direction::ToClient],
        };
        let to_store = &member(&self.servers, server)?.to_store;
        directions.iter().try_for_each(|direction| to_store.hold(*direction))
    }

    fn rejoin(&self) -> io::Result<()> {
        self.servers.iter().try_for_each(|server| server.to_store.heal())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(
            folder,
            names(),
            self.servers.iter().map(|it| fs::read_to_string(&it.log)),
        )?;
        let of_nginx = ["nginx-errors", "nginx-requests"].map(String::from).into();
        control::write_logs(
            folder,
            of_nginx,
            [Ok(self.nginx.errors()), Ok(self.nginx.requests())],
        )?;
        self.store.keep_logs(folder)
    }
}

impl LockServer {
    fn start(program: &Path, store: &Postgres, log: PathBuf) -> io::Result<Self> {
        let to_store = Proxy::start(*member(&store.ports(), 0)?)?;
        let (store_url, port) = (store.url(&[to_store.port()]), Port::reserve()?);
        let (process, program) = (Mutex::default(), program.to_owned());
        let server = Self { process, program, port, to_store, store_url, log };
        server.restart().map(|()| server)
    }

    /// Restarts the server, and returns once it listens.
    fn restart(&self) -> io::Result<()> {
        let mut process = self.process();
        if let Some(mut running) = process.take() {
            running.terminate()?;
            let status = running.wait(LIMIT)?;
            if !status.success() {
                return Err(io::Error::other(format!("a lock server ended with {status}")));
            }
        }
        let mut command = Command::new(&self.program);
        command.args(["serve", "--listen", &self.port.address()]);
        command.env("CERROJO_STORE", &self.store_url).env_remove("CERROJO_HISTORY");
        // Ctrl-C is for the lab, which ends its servers itself.
        command.process_group(0).stderr(File::options().create(true).append(true).open(&self.log)?);
        let failed = |error| io::Error::other(format!("a lock server did not start: {error}"));
        process.insert(Process::spawn(&mut command)?).line(LIMIT).map(drop).map_err(failed)
    }

    fn signal(&self, send: fn(&Process) -> io::Result<()>) -> io::Result<()> {
        send(self.process().as_ref().ok_or_else(|| io::Error::other("the server does not run"))?)
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn await_answer(what: &str, answers: impl Fn() -> bool) -> io::Result<()> {
    interrupt::await_that(what, LIMIT, || match answers() {
        true => Ok(Some(())),
        false => interrupt::sleep(ASK_EVERY).map(|()| None),
    })
}

/// The name of the lock server that answers at this address.
fn server_at(address: &str) -> io::Result<String> {
    let info: Value = serde_json::from_str(&get(address, "/v1/info")?)?;
    let name = info.get("server").and_then(Value::as_str).map(str::to_owned);
    name.ok_or_else(|| io::Error::other("the program `cerrojo` is older than the lab"))
}

/// The body of the answer, if its status is 200.
fn get(address: &str, path: &str) -> io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("a lock server answered {path} with: {answer}"))),
    }
}
