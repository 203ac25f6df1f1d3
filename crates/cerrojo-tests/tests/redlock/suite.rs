//! The set-ups of Redlock: its servers are started when the first test wants them; each test has a database and proxies of
//! its own.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use cerrojo::{
    Result, Ttl,
    backend::redlock::Redlock,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, Proxy, RedisServer, Shared};
use cerrojo_tests::suite::{Namespace, Suite, broken};

/// How many nodes, and what they are like.
#[derive(Clone, Debug)]
struct SetUp {
    name: &'static str,
    nodes: usize,
    has_tls: bool,
    /// The format of keys and values.
    format: Option<&'static str>,
}

const SET_UPS: [SetUp; 7] = [
    SetUp { name: "redlock", nodes: 3, has_tls: false, format: None },
    SetUp { name: "redlock+1", nodes: 1, has_tls: false, format: None },
    SetUp { name: "redlock+5", nodes: 5, has_tls: false, format: None },
    SetUp { name: "redlock+tls", nodes: 3, has_tls: true, format: None },
    SetUp { name: "redlock+redlock.net", nodes: 3, has_tls: false, format: Some("redlock.net") },
    SetUp { name: "redlock+node-redlock", nodes: 3, has_tls: false, format: Some("node-redlock") },
    SetUp { name: "redlock+rslock", nodes: 3, has_tls: false, format: Some("rslock") },
];

/// As many tests can have a database of their own; a foreign format has no prefix.
const DATABASES: u32 = 4_096;

/// The running servers of a set-up.
struct Servers {
    nodes: Vec<RedisServer>,
    certificates: Option<Certificates>,
    next_database: AtomicU32,
}

#[derive(Clone)]
struct RedlockHarness {
    set_up: SetUp,
    /// Stopped with the last test.
    servers: Arc<Shared<Servers>>,
}

pub(crate) fn set_ups() -> Suite {
    let on = |set_up| RedlockHarness { set_up, servers: Arc::default() };
    let [main, variants @ ..] = SET_UPS.map(on);
    variants.iter().fold(Suite::new(&main, &["redis-server"]), Suite::variant)
}

impl Servers {
    fn start(set_up: &SetUp) -> std::io::Result<Self> {
        let certificates = set_up.has_tls.then(Certificates::new).transpose()?;
        let plain = RedisServer::builder().option("databases", &DATABASES.to_string());
        let builder = match &certificates {
            Some(certificates) => plain.tls(certificates),
            None => plain,
        };
        let nodes: std::io::Result<_> = (0..set_up.nodes).map(|_| builder.start()).collect();
        Ok(Self { nodes: nodes?, certificates, next_database: AtomicU32::new(1) })
    }

    /// The URL of a part of its own, and the proxies that it leads through.
    fn reached(&self, set_up: &SetUp) -> std::io::Result<(String, Vec<Arc<Proxy>>)> {
        let database = self.next_database.fetch_add(1, Ordering::Relaxed);
        assert!(database < DATABASES, "no database is left");
        let proxy = |node: &RedisServer| Proxy::start(node.port()).map(Arc::new);
        let proxies = self.nodes.iter().map(proxy).collect::<std::io::Result<Vec<_>>>()?;
        let hosts: Vec<_> =
            proxies.iter().map(|proxy| format!("localhost:{}", proxy.port())).collect();
        // Servers that were started a moment ago would have no vote, and a busy machine needs more than 50 ms.
        let mut url = format!(
            "://{}/{database}?restart_grace_ms=0&ttl_max_ms=86400000&node_limit_ms=3000&call_limit_ms=3000",
            hosts.join(",")
        );
        if let Some(format) = set_up.format {
            url = format!("{url}&format={format}");
        }
        let url = match &self.certificates {
            Some(certificates) => {
                format!("redlocks{url}&ca={}", certificates.authority().display())
            }
            None => format!("redlock{url}"),
        };
        Ok((url, proxies))
    }
}

impl Harness for RedlockHarness {
    type Backend = Redlock;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        self.set_up.name.to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        let can = Capabilities::none()
            .with(Capability::Processes)
            .with(Capability::Sever)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::Readers)
            .with_ttls(Ttl::millis(50).expect("a TTL"), Ttl::MAX);
        match self.set_up.format {
            None => can.with(Capability::NamesHolder),
            Some(_) => can,
        }
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let servers = self.servers.get_or_start(|| Servers::start(&self.set_up)).map_err(broken)?;
        let (url, proxies) = servers.reached(&self.set_up).map_err(broken)?;
        Ok(Namespace::new(self.clone(), url, proxies))
    }

    async fn open(&self, url: &str) -> Result<Redlock> {
        Redlock::connect(url).await
    }
}
