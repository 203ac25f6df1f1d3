//! The set-ups of the conformance suite. Each client has only the least rights.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cerrojo::{
    Result,
    backend::mysql::MySql,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, GaleraCluster, MySqlServer, Proxy, Shared};
use cerrojo_tests::{
    is_long,
    suite::{Namespace, Suite, broken},
};

use crate::site::{Settings, new_store, open, url_of};

pub(crate) fn set_ups() -> Suite {
    let with = |servers| MySqlHarness { servers, opened: Arc::default() };
    let suite = Suite::new(
        &with(Servers::One(Settings::Usual, Settings::Usual.shared())),
        MySqlServer::PROGRAMS,
    )
    .variant(&with(Servers::One(Settings::Unusual, Settings::Unusual.shared())));
    if !is_long() {
        return suite;
    }
    let suite = suite.variant(&with(Servers::Tls(Arc::default())));
    let suite = GaleraCluster::PROGRAMS
        .iter()
        .fold(suite, |suite, program| suite.further_variants_need(program));
    suite.variant(&with(Servers::Galera(Arc::default())))
}

#[derive(Clone)]
enum Servers {
    One(Settings, Arc<Shared<MySqlServer>>),
    Tls(Arc<Shared<(MySqlServer, Certificates)>>),
    /// Each new client writes to the next node.
    Galera(Arc<Shared<GaleraCluster>>),
}

#[derive(Clone)]
struct MySqlHarness {
    servers: Servers,
    opened: Arc<AtomicUsize>,
}

impl Harness for MySqlHarness {
    type Backend = MySql;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        match self.servers {
            Servers::One(Settings::Usual, _) => "mysql",
            Servers::One(Settings::Unusual, _) => "mysql+unusual",
            Servers::Tls(_) => "mysql+tls",
            Servers::Galera(_) => "mysql+galera",
        }
        .to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        use Capability::*;
        let all = [
            Fenced,
            Fifo,
            Processes,
            Sever,
            NamesHolder,
            PromisesStand,
            OutlivesRuntime,
            ListsWaiters,
            Readers,
            Permits,
            Explains,
            Jobs,
        ];
        // Two clients have 8 connections each, and the proxy has two ends of each.
        let none = Capabilities::none().with_descriptors_max(2 * 8 * 3);
        // A busy server commits a few hundred times a second, and a thousand waiters want their turns.
        all.into_iter().fold(none.with_releases_max(100), Capabilities::with)
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let (url, proxies) = self.servers.fresh().map_err(broken)?;
        Ok(Namespace::new(self.clone(), url, proxies))
    }

    async fn open(&self, url: &str) -> Result<MySql> {
        let (login, rest) = url.split_once('@').unwrap();
        let (hosts, rest) = rest.split_once('/').unwrap();
        let mut hosts = Vec::from_iter(hosts.split(','));
        let turn = self.opened.fetch_add(1, Ordering::Relaxed)
            + usize::try_from(std::process::id()).unwrap();
        let first = turn % hosts.len();
        hosts.rotate_left(first);
        open(&format!("{login}@{}/{rest}", hosts.join(","))).await
    }
}

impl Servers {
    fn fresh(&self) -> io::Result<(String, Vec<Arc<Proxy>>)> {
        match self {
            Self::One(settings, shared) => {
                store_on(&[&*shared.get_or_start(settings.start())?], "")
            }
            Self::Tls(shared) => {
                let (server, certificates) = &*shared.get_or_start(|| {
                    let certificates = Certificates::new()?;
                    Ok((MySqlServer::builder().tls(&certificates).start()?, certificates))
                })?;
                store_on(
                    &[server],
                    &format!(
                        "?ssl-mode=VERIFY_IDENTITY&ssl-ca={}",
                        certificates.authority().display()
                    ),
                )
            }
            Self::Galera(shared) => {
                store_on(&Vec::from_iter(shared.get_or_start(GaleraCluster::start)?.nodes()), "")
            }
        }
    }
}

fn store_on(nodes: &[&MySqlServer], options: &str) -> io::Result<(String, Vec<Arc<Proxy>>)> {
    let database = new_store(nodes[0])?;
    for node in &nodes[1..] {
        // A login does not wait for the node to catch up.
        node.sql(&format!("SET wsrep_sync_wait = 1; SELECT * FROM {database}.cerrojo_lock"))?;
    }
    let proxies = nodes
        .iter()
        .map(|node| Proxy::start(node.port()).map(Arc::new))
        .collect::<io::Result<Vec<_>>>()?;
    let hosts = Vec::from_iter(proxies.iter().map(|proxy| proxy.address())).join(",");
    Ok((url_of(&database, 0).replace("127.0.0.1:0", &hosts) + options, proxies))
}
