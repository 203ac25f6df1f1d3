//! The servers of one question. Each starts when it is first needed.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc,
    time::Duration,
};

use cerrojo_testbed::EtcdServer;

use crate::{
    Result,
    process::{self, Worker},
    store,
};

/// A server that is silent for this long has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Who answers the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    /// etcd itself.
    Gateway,
    /// `cerrojo serve` on the embedded store.
    OnLocal,
    /// `cerrojo serve` on the same etcd.
    OnEtcd,
}

pub(super) struct Site {
    program: PathBuf,
    folder: PathBuf,
    ours: BTreeMap<Service, Server>,
    etcd: Option<EtcdServer>,
}

/// A service that runs.
pub(super) struct Running {
    /// `HOST:PORT`.
    pub(super) address: String,
    /// The processes that work for it.
    pids: Vec<u32>,
}

/// `cerrojo serve`; killed when dropped.
pub(crate) struct Server {
    process: Worker,
    pub(crate) address: String,
}

impl Site {
    pub(super) fn new(program: PathBuf, folder: &Path) -> Self {
        Self { program, folder: folder.to_owned(), ours: BTreeMap::new(), etcd: None }
    }

    /// Starts the service, unless it runs.
    pub(super) fn start(&mut self, service: Service) -> Result<Running> {
        let (url, mut pids) = match service {
            Service::Gateway => return self.etcd(),
            Service::OnLocal => (store::local_url(&self.folder.join("store")), Vec::new()),
            Service::OnEtcd => {
                self.etcd().map(|etcd| (format!("etcd://{}", etcd.address), etcd.pids))?
            }
        };
        let log = self.folder.join(format!("{service:?}.log"));
        let server = match self.ours.entry(service) {
            Entry::Occupied(running) => running.into_mut(),
            Entry::Vacant(place) => place.insert(Server::start(&self.program, &url, &log)?),
        };
        pids.push(server.pid());
        Ok(Running { address: server.address.clone(), pids })
    }

    fn etcd(&mut self) -> Result<Running> {
        let etcd = self.etcd.take().map_or_else(EtcdServer::start, Ok)?;
        let etcd = self.etcd.insert(etcd);
        Ok(Running { address: etcd.address(), pids: Vec::from_iter(etcd.id()) })
    }
}

impl Running {
    /// Seconds of CPU that its processes have used.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        self.pids.iter().copied().map(process::cpu_seconds).sum()
    }
}

impl Server {
    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// It writes its default log into `log`.
    pub(crate) fn start(program: &Path, url: &str, log: &Path) -> Result<Self> {
        let mut serve = Command::new(program);
        serve.args(["serve", "--store", url, "--listen", "127.0.0.1:0"]);
        // The server counts all clients of one address as one.
        serve.args(["--client-rate-max", "1000000"]);
        let (sender, output) = mpsc::channel();
        let process =
            Worker::spawn(serve.env_remove("CERROJO_LOG").stderr(File::create(log)?), sender)?;
        let Ok(printed) = output.recv_timeout(TIMEOUT) else {
            return Err(format!("the server did not start: {}", fs::read_to_string(log)?).into());
        };
        let address =
            address_in(&printed.line).ok_or_else(|| format!("no URL in `{}`", printed.line))?;
        Ok(Self { process, address: address.to_owned() })
    }
}

fn address_in(line: &str) -> Option<&str> {
    line.split_once("http://")?.1.split([' ', '/']).next()
}
