//! The set-ups of the conformance suite. Each case has a server of its own, behind a proxy.

use std::{
    any::Any,
    io,
    sync::{Arc, Mutex},
};

use cerrojo::{
    FencingToken, OwnerId, Result, Ttl,
    backend::http::Http,
    conformance::{Capabilities, Capability, Harness, Instance, Severed},
};
use cerrojo_testbed::{
    Certificates, EtcdServer, Nginx, PostgresServer, Proxy, Shared, ZooKeeperServer,
};
use cerrojo_tests::{
    connected,
    lock_server::LockServer,
    rounds,
    suite::{Namespace, Suite, broken},
};

use crate::site;

/// The server's store, and how the server is reached.
#[derive(Clone, Copy, Debug)]
enum SetUp {
    Local,
    /// The server is reached with TLS and a bearer token.
    Tls,
    /// Two servers behind nginx with its defaults.
    Nginx,
    Etcd,
    /// Each request of a waiter may have to move its entry to the other server's session.
    NginxEtcd,
    Postgres,
    ZooKeeper,
}

/// The URL of a store that cases share, and its servers.
type Store = (String, Box<dyn Any + Send + Sync>);

#[derive(Clone)]
struct HttpHarness {
    set_up: SetUp,
    store: Arc<Shared<Store>>,
}

struct HttpInstance {
    way: Namespace<HttpHarness>,
    _servers: Mutex<(Option<Nginx>, Vec<LockServer>)>,
    _certificates: Option<Certificates>,
}

/// etcd stands for the stores with sessions. `cargo xtask long variants` adds the other fenced stores.
pub(crate) fn set_ups() -> Suite {
    let on = |set_up| HttpHarness { set_up, store: Arc::default() };
    let suite = Suite::new(&on(SetUp::Local), &[])
        .variant(&on(SetUp::Tls))
        .further_variants_need("nginx")
        .variant(&on(SetUp::Nginx))
        .further_variants_need("etcd")
        .variant(&on(SetUp::Etcd));
    let more = rounds(
        vec![],
        vec![
            (SetUp::NginxEtcd, "etcd"),
            (SetUp::Postgres, "postgres"),
            (SetUp::ZooKeeper, "zkServer.sh"),
        ],
    );
    more.into_iter().fold(suite, |suite, (set_up, program)| {
        suite.further_variants_need(program).variant(&on(set_up))
    })
}

impl HttpHarness {
    fn has_nginx(&self) -> bool {
        matches!(self.set_up, SetUp::Nginx | SetUp::NginxEtcd)
    }

    /// The URL ends where the name of a case's own part follows.
    fn start_store(&self) -> io::Result<Store> {
        Ok(match self.set_up {
            SetUp::Postgres => {
                let server = PostgresServer::start()?;
                server.create_role("app", "")?;
                server.superuser_sql("GRANT CREATE ON DATABASE app TO app")?;
                (format!("{}?schema=", server.url("app", "app")), Box::new(server))
            }
            SetUp::ZooKeeper => {
                let server = ZooKeeperServer::builder()
                    .fast()
                    .option("minSessionTimeout", "2000")
                    .start()?;
                (format!("zookeeper://{}/", server.address()), Box::new(server))
            }
            _ => {
                let server = EtcdServer::builder().fast().start()?;
                (format!("etcd://{}/", server.address()), Box::new(server))
            }
        })
    }

    async fn start_server(&self, certificates: Option<&Certificates>) -> io::Result<LockServer> {
        match (self.set_up, certificates) {
            (_, Some(certificates)) => site::guarded(certificates),
            (SetUp::Local | SetUp::Nginx, _) => site::server(&[]),
            _ => {
                let store = self.store.get_or_start(|| self.start_store())?;
                let url = format!("{}c{}", store.0, OwnerId::random().to_hex());
                connected(|| cerrojo::init_store(&url, &[])).await.map_err(io::Error::other)?;
                site::server(&["--store", &url])
            }
        }
    }

    async fn start(&self) -> io::Result<HttpInstance> {
        let certificates = matches!(self.set_up, SetUp::Tls).then(Certificates::new).transpose()?;
        let server = self.start_server(certificates.as_ref()).await?;
        let (proxy, servers) = if self.has_nginx() {
            let second = site::beside(&server)?;
            let nginx = Nginx::before(&[server.address(), second.address()])?;
            (Proxy::start(nginx.port())?, (Some(nginx), vec![server, second]))
        } else {
            (site::proxy(&server)?, (None, vec![server]))
        };
        let url = match &certificates {
            None => format!("http://{}", proxy.address()),
            Some(certificates) => {
                let (bearer, ca) = (site::BEARER, certificates.authority());
                format!("https://:{bearer}@localhost:{}?ca={}", proxy.port(), ca.display())
            }
        };
        let way = Namespace::new(self.clone(), url, vec![Arc::new(proxy)]);
        Ok(HttpInstance { way, _servers: servers.into(), _certificates: certificates })
    }
}

impl Harness for HttpHarness {
    type Backend = Http<FencingToken>;
    type Instance = HttpInstance;

    fn name(&self) -> String {
        match self.set_up {
            SetUp::Local => "http".to_owned(),
            other => format!("http+{other:?}").to_lowercase(),
        }
    }

    fn capabilities(&self) -> Capabilities {
        let ttl_min = match self.set_up {
            SetUp::Etcd | SetUp::NginxEtcd => Ttl::secs(1),
            SetUp::ZooKeeper => Ttl::secs(2),
            _ => Ok(Ttl::MIN),
        };
        let ttl_max =
            if matches!(self.set_up, SetUp::ZooKeeper) { Ttl::secs(30) } else { Ok(Ttl::MAX) };
        // On 2 cores, a thousand hand-offs on etcd through two servers take longer than one call's limit.
        let releases_max = if matches!(self.set_up, SetUp::NginxEtcd) { 250 } else { usize::MAX };
        Capabilities::none()
            .with_releases_max(releases_max)
            .with(Capability::Fenced)
            .with(Capability::Fifo)
            .with(Capability::Processes)
            .with(Capability::Sever)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::NamesHolder)
            .with(Capability::Readers)
            .with(Capability::Permits)
            .with_ttls(ttl_min.unwrap_or(Ttl::MIN), ttl_max.unwrap_or(Ttl::MAX))
            // A connection that was given up stays for its open requests. With the proxy's, each has three descriptors.
            // Without HTTP/2, each of a thousand waiters has a connection, and so has a copy of its request.
            .with_descriptors_max(if self.has_nginx() { 3 * 2_000 } else { 24 })
    }

    async fn fresh(&self) -> Result<HttpInstance> {
        self.start().await.map_err(broken)
    }

    async fn open(&self, url: &str) -> Result<Self::Backend> {
        connected(|| Http::connect(url)).await
    }
}

impl Instance for HttpInstance {
    type Backend = Http<FencingToken>;

    async fn connect(&self) -> Result<Self::Backend> {
        self.way.connect().await
    }

    fn url(&self) -> Option<String> {
        self.way.url()
    }

    fn sever(&self) -> Option<Severed> {
        self.way.sever()
    }
}
