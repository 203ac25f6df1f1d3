//! How the shared consensus tests start and inspect etcd.

use std::{io, time::Duration};

use cerrojo::{
    Claim, Locker,
    backend::etcd::{Etcd, HeldKey, Writes},
};
use cerrojo_testbed::{EtcdBuilder, EtcdCluster, EtcdServer};
use cerrojo_tests::{
    Outcome, connected,
    consensus::{self, Entry, Servers, Store},
    until,
    waiter::NAME,
};

pub(crate) type Cluster = EtcdCluster;
pub(crate) type Server = EtcdServer;
pub(crate) type Locks = Locker<Etcd>;
pub(crate) type Site = consensus::Site<TestedEtcd>;
pub(crate) type Sites = consensus::Sites<TestedEtcd>;

/// A server with etcd's default heartbeat interval and election timeout.
pub(crate) fn builder() -> EtcdBuilder {
    EtcdServer::builder().fast().pace(Duration::from_millis(100), Duration::from_secs(1))
}

pub(crate) async fn connect(url: &str) -> cerrojo::Result<Etcd> {
    connected(|| Etcd::connect(url)).await
}

/// A locker with connections of its own.
pub(crate) async fn open(url: &str) -> cerrojo::Result<Locks> {
    connect(url).await.map(Locker::new)
}

/// Lists the keys with a prefix in the order of their arrival.
const IN_ORDER: [&str; 4] = ["--sort-by=CREATE", "--order=ASCEND", "--keys-only", "--prefix"];

pub(crate) struct TestedEtcd;

impl Store for TestedEtcd {
    type Backend = Etcd;
    type Server = Server;
    type Cluster = Cluster;
    type Held = HeldKey;

    /// The shortest lease that these servers grant: one and a half election timeouts, in whole seconds.
    const SHORTEST: Duration = Duration::from_secs(2);
    /// How much later than its end the servers notice that a session has ended.
    const GRAIN: Duration = Duration::from_millis(500);
    /// The most connections that one locker may have open.
    const CONNECTIONS_MAX: u64 = 3;
    /// TCP's handshake, the store's id, the lease and the entry.
    const COLD_START: u32 = 4;
    const READY_WAITERS: &str = "";

    fn start_server() -> io::Result<Server> {
        builder().start()
    }

    fn start_cluster() -> io::Result<Cluster> {
        Cluster::of(&builder())
    }

    fn url(addresses: &str, root: &str, options: &str) -> String {
        format!("etcd://{addresses}/{root}/?{options}")
    }

    /// Brings back one of several servers that were frozen together.
    fn wake(server: &Server) -> io::Result<()> {
        server.thaw()
    }

    fn nodes(cluster: &Cluster) -> &[Server] {
        cluster.nodes()
    }

    fn leader(cluster: &Cluster) -> io::Result<usize> {
        cluster.leader()
    }

    async fn connect(url: &str) -> cerrojo::Result<Etcd> {
        connect(url).await
    }

    async fn until_complete(servers: &Servers<Self>) -> Outcome {
        for server in servers.nodes() {
            let serves = async || Ok(server.etcdctl(&["endpoint", "health"]).is_ok());
            until("a server that serves", serves).await?;
        }
        Ok(())
    }

    fn entries(servers: &Servers<Self>, root: &str) -> Outcome<Vec<Entry>> {
        let root = format!("{root}/");
        let fields = [&["get", &root, "--write-out=fields"], &IN_ORDER[..]].concat();
        let fields = etcdctl(servers, &fields)?;
        // The output has one name and one lease for each key, in the same order.
        let of = |name: &str| {
            let start = format!("\"{name}\" : ");
            let lines = fields.lines().filter_map(|line| line.strip_prefix(&start));
            lines.map(|value| value.trim_matches('"').to_owned()).collect::<Vec<_>>()
        };
        let keys = of("Key").into_iter().zip(of("Lease"));
        Ok(keys.filter_map(|(key, lease)| entry(key.strip_prefix(&root)?, &lease)).collect())
    }

    fn end_session(servers: &Servers<Self>, session: u64) -> Outcome {
        Ok(etcdctl(servers, &["lease", "revoke", &format!("{session:x}")]).map(drop)?)
    }

    fn sessions(servers: &Servers<Self>) -> Outcome<usize> {
        Ok(etcdctl(servers, &["lease", "list"])?.lines().count() - 1)
    }

    fn watches(servers: &Servers<Self>) -> Outcome<usize> {
        let metric = |server: &Server| server.metric("etcd_debugging_mvcc_watcher_total");
        let counts: io::Result<Vec<u64>> = servers.nodes().iter().map(metric).collect();
        Ok(usize::try_from(counts?.iter().sum::<u64>())?)
    }

    async fn held(store: &Etcd, claim: Claim) -> cerrojo::Result<HeldKey> {
        store.held_key(claim).await
    }

    async fn write(held: &HeldKey, root: &str, name: &str) -> cerrojo::Result<()> {
        held.write(Writes::new().put(format!("{root}/{name}"), "")).await
    }

    async fn is_written(servers: &Servers<Self>, root: &str, name: &str) -> Outcome<bool> {
        Ok(!etcdctl(servers, &["get", &format!("{root}/{name}")])?.is_empty())
    }

    async fn replace_first_note(servers: &Servers<Self>, root: &str, note: &str) -> Outcome {
        let queue = format!("{root}/{NAME}/");
        let keys = etcdctl(servers, &[&["get", &queue], &IN_ORDER[..]].concat())?;
        let first = keys.lines().next().ok_or("there is no entry")?;
        Ok(etcdctl(servers, &["put", "--ignore-lease", first, note]).map(drop)?)
    }
}

pub(crate) fn etcdctl(servers: &Servers<TestedEtcd>, words: &[&str]) -> io::Result<String> {
    match servers {
        Servers::One(server) => server.etcdctl(words),
        Servers::Three(cluster) => cluster.etcdctl(words),
    }
}

/// None for a key that is no entry.
fn entry(key: &str, lease: &str) -> Option<Entry> {
    let parts: Vec<&str> = key.split('/').collect();
    let [name, _first_lease, _owner] = parts[..] else { return None };
    Some(Entry { name: name.to_owned(), session: lease.parse().ok()? })
}
