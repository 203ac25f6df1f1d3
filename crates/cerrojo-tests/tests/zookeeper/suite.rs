//! The set-ups of ZooKeeper for the conformance suite. Cases share the servers, and each has its own root and proxies.

use std::sync::Arc;

use cerrojo::{
    OwnerId, Result, Ttl,
    backend::zookeeper::ZooKeeper,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, Proxy, Shared, ZooKeeperEnsemble, ZooKeeperServer};
use cerrojo_tests::suite::{Namespace, Suite, broken};
use tokio::sync::OnceCell;

/// The shortest session. Two thirds of it are valid, which is enough for a busy machine to renew in time.
const TTL_MIN_MS: &str = "3000";

/// Which servers, and how they are reached.
#[derive(Clone, Copy, Debug)]
enum SetUp {
    Plain,
    /// An ensemble of three servers.
    Three,
    /// With certificates on both sides, and a user whose nodes are closed to others.
    Tls,
}

/// The running servers of a set-up.
enum Servers {
    One(ZooKeeperServer),
    Three(Box<ZooKeeperEnsemble>),
    Tls(ZooKeeperServer, Certificates, OnceCell<()>),
}

#[derive(Clone)]
struct ZooKeeperHarness {
    set_up: SetUp,
    /// Stopped with the last test.
    servers: Arc<Shared<Servers>>,
}

pub(crate) fn set_ups() -> Suite {
    let on = |set_up| ZooKeeperHarness { set_up, servers: Arc::default() };
    Suite::new(&on(SetUp::Plain), &["zkServer.sh"])
        .variant(&on(SetUp::Three))
        .variant(&on(SetUp::Tls))
}

impl Servers {
    fn start(set_up: SetUp) -> std::io::Result<Self> {
        let server = ZooKeeperServer::builder().fast().option("minSessionTimeout", TTL_MIN_MS);
        Ok(match set_up {
            SetUp::Plain => Self::One(server.start()?),
            SetUp::Three => Self::Three(Box::new(ZooKeeperEnsemble::of(&server)?)),
            SetUp::Tls => {
                let certificates = Certificates::new()?;
                let server = server.mutual_tls(&certificates).start()?;
                Self::Tls(server, certificates, OnceCell::new())
            }
        })
    }

    fn nodes(&self) -> &[ZooKeeperServer] {
        match self {
            Self::One(server) => std::slice::from_ref(server),
            Self::Three(ensemble) => ensemble.nodes(),
            Self::Tls(server, ..) => std::slice::from_ref(server),
        }
    }

    fn proxies(&self) -> std::io::Result<Vec<Arc<Proxy>>> {
        let proxy = |server: &ZooKeeperServer| Proxy::start(server.port()).map(Arc::new);
        self.nodes().iter().map(proxy).collect()
    }

    /// Java takes seconds for its first handshakes, and all tests want theirs at once.
    async fn warm_up(&self, url: &str) {
        if let Self::Tls(.., is_warm) = self {
            let handshakes = async {
                for _ in 0..20 {
                    drop(ZooKeeper::connect(url).await);
                }
            };
            is_warm.get_or_init(|| handshakes).await;
        }
    }

    /// The URL of a new root node, through the proxies.
    fn url(&self, proxies: &[Arc<Proxy>]) -> String {
        let addresses: Vec<_> = proxies.iter().map(|proxy| proxy.address()).collect();
        let at = format!("{}/c{}", addresses.join(","), OwnerId::random().to_hex());
        match self {
            Self::Tls(_, certificates, _) => format!(
                "zookeepers://locker:p%40ss@{}?ca={}&cert={}&key={}",
                at.replace("127.0.0.1", "localhost"),
                certificates.authority().display(),
                certificates.client().display(),
                certificates.client_key().display(),
            ),
            _ => format!("zookeeper://{at}"),
        }
    }
}

impl Harness for ZooKeeperHarness {
    type Backend = ZooKeeper;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        match self.set_up {
            SetUp::Plain => "zookeeper",
            SetUp::Three => "zookeeper+3",
            SetUp::Tls => "zookeeper+tls",
        }
        .to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        let shortest = TTL_MIN_MS.parse().expect("a number");
        let ttls = [Ttl::millis(shortest), Ttl::secs(60)].map(|ttl| ttl.expect("a TTL"));
        Capabilities::none()
            .with(Capability::Fenced)
            .with(Capability::Fifo)
            .with(Capability::Processes)
            .with(Capability::NamesHolder)
            .with(Capability::Sever)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::Readers)
            .with(Capability::Permits)
            .with_ttls(ttls[0], ttls[1])
            // A session that was idle for its TTL is opened anew, and the proxy in this process has two ends of each connection.
            .with_descriptors_max(3)
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let servers = self.servers.get_or_start(|| Servers::start(self.set_up)).map_err(broken)?;
        let proxies = servers.proxies().map_err(broken)?;
        let url = servers.url(&proxies);
        servers.warm_up(&url).await;
        Ok(Namespace::new(self.clone(), url, proxies))
    }

    async fn open(&self, url: &str) -> Result<ZooKeeper> {
        ZooKeeper::connect(url).await
    }
}
