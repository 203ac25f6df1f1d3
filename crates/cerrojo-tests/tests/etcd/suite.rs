//! The set-ups of etcd for the conformance suite. Cases share the servers, and each has its own prefix and proxies.

use std::{sync::Arc, time::Duration};

use cerrojo::{
    OwnerId, Result, Ttl,
    backend::etcd::Etcd,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, EtcdCluster, EtcdServer, Proxy, Shared};
use cerrojo_tests::suite::{Namespace, Suite, broken};

/// The prefix that the user `app` may read and write.
const SPACE: &str = "locks/";

/// For a machine on which several members and many tests run.
const PATIENT: &str = "call_limit_ms=2000";

/// Which servers, and how they are reached.
#[derive(Clone, Copy, Debug)]
enum SetUp {
    Plain,
    /// Three members.
    Three,
    /// With certificates on both sides, and a user who may do no more than is needed.
    Tls,
}

/// The running servers of a set-up.
enum Servers {
    One(EtcdServer),
    Three(Box<EtcdCluster>),
    Tls(EtcdServer, Certificates),
}

#[derive(Clone)]
struct EtcdHarness {
    set_up: SetUp,
    /// Stopped with the last test.
    servers: Arc<Shared<Servers>>,
}

pub(crate) fn set_ups() -> Suite {
    let on = |set_up| EtcdHarness { set_up, servers: Arc::default() };
    Suite::new(&on(SetUp::Plain), &["etcd", "etcdctl"])
        .variant(&on(SetUp::Three))
        .variant(&on(SetUp::Tls))
}

impl Servers {
    fn start(set_up: SetUp) -> std::io::Result<Self> {
        let builder = EtcdServer::builder().fast();
        Ok(match set_up {
            SetUp::Plain => Self::One(builder.start()?),
            SetUp::Three => {
                // A long election timeout keeps the leader on a busy machine.
                let builder = builder.pace(Duration::from_millis(100), Duration::from_secs(2));
                Self::Three(Box::new(EtcdCluster::of(&builder)?))
            }
            SetUp::Tls => {
                let certificates = Certificates::new()?;
                let builder = builder.mutual_tls(&certificates).user("app", "p@ss", SPACE);
                Self::Tls(builder.start()?, certificates)
            }
        })
    }

    fn proxies(&self) -> std::io::Result<Vec<Proxy>> {
        match self {
            Self::One(server) | Self::Tls(server, _) => Ok(vec![Proxy::start(server.port())?]),
            Self::Three(cluster) => {
                cluster.nodes().iter().map(|node| Proxy::start(node.port())).collect()
            }
        }
    }

    /// The URL of a prefix, through the proxies.
    fn url(&self, prefix: &str, proxies: &[Proxy]) -> String {
        let members: Vec<_> =
            proxies.iter().map(|proxy| format!("localhost:{}", proxy.port())).collect();
        let members = members.join(",");
        match self {
            Self::One(_) | Self::Three(_) => format!("etcd://{members}/{prefix}?{PATIENT}"),
            Self::Tls(_, certificates) => format!(
                "etcds://app:p%40ss@{members}/{prefix}?{PATIENT}&ca={}&cert={}&key={}",
                certificates.authority().display(),
                certificates.client().display(),
                certificates.client_key().display(),
            ),
        }
    }
}

impl Harness for EtcdHarness {
    type Backend = Etcd;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        match self.set_up {
            SetUp::Plain => "etcd",
            SetUp::Three => "etcd+3",
            SetUp::Tls => "etcd+tls",
        }
        .to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        let shortest = match self.set_up {
            SetUp::Plain | SetUp::Tls => Ttl::secs(1),
            SetUp::Three => Ttl::secs(3),
        };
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
            .with_ttls(shortest.expect("a TTL"), Ttl::MAX)
            .with_descriptors_max(1)
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let servers = self.servers.get_or_start(|| Servers::start(self.set_up)).map_err(broken)?;
        let prefix = format!("{SPACE}{}", &OwnerId::random().to_hex()[..16]);
        let proxies = servers.proxies().map_err(broken)?;
        let url = servers.url(&prefix, &proxies);
        let proxies = proxies.into_iter().map(Arc::new).collect();
        Ok(Namespace::new(self.clone(), url, proxies))
    }

    async fn open(&self, url: &str) -> Result<Etcd> {
        Etcd::connect(url).await
    }
}
