//! How the shared consensus tests start and inspect ZooKeeper.

use std::{io, time::Duration};

use cerrojo::{
    Claim, Locker, Ttl,
    backend::zookeeper::{HeldNode, Writes, ZooKeeper},
};
use cerrojo_testbed::{ZooKeeperBuilder, ZooKeeperEnsemble, ZooKeeperServer};
use cerrojo_tests::{
    Outcome, connected,
    consensus::{self, Entry, Servers, Store},
    waiter::NAME,
};
use zookeeper_client::Client;

pub(crate) type Cluster = ZooKeeperEnsemble;
pub(crate) type Server = ZooKeeperServer;
pub(crate) type Locks = Locker<ZooKeeper>;
pub(crate) type Site = consensus::Site<TestedZooKeeper>;
pub(crate) type Sites = consensus::Sites<TestedZooKeeper>;

/// Followers sync by a whole snapshot. Otherwise elections of ZooKeeper 3.8 can fail repeatedly (ZOOKEEPER-4685).
pub(crate) fn builder() -> ZooKeeperBuilder {
    ZooKeeperServer::builder().fast().option("forceSnapshotSync", "true").option("initLimit", "15")
}

pub(crate) async fn connect(url: &str) -> cerrojo::Result<ZooKeeper> {
    connected(|| ZooKeeper::connect(url)).await
}

/// A locker with sessions of its own.
pub(crate) async fn open(url: &str) -> cerrojo::Result<Locks> {
    connect(url).await.map(Locker::new)
}

pub(crate) struct TestedZooKeeper;

impl Store for TestedZooKeeper {
    type Backend = ZooKeeper;
    type Server = Server;
    type Cluster = Cluster;
    type Held = HeldNode;

    /// The shortest session that is asked for.
    const SHORTEST: Duration = Duration::from_secs(1);
    /// How much later than its end the servers notice that a session has ended: they look at each tick.
    const GRAIN: Duration = Duration::from_millis(200);
    /// One connection for the session of the locks, and one for waiting and listing.
    const CONNECTIONS_MAX: u64 = 2;
    /// TCP's handshake, the session, the driver's first ping, the store's id and the entry.
    const COLD_START: u32 = 5;
    const READY_WAITERS: &str = "waiters=ready";

    fn start_server() -> io::Result<Server> {
        builder().start()
    }

    fn start_cluster() -> io::Result<Cluster> {
        Cluster::of(&builder())
    }

    fn url(addresses: &str, root: &str, options: &str) -> String {
        format!("zookeeper://{addresses}/{root}?{options}")
    }

    /// Restarts the server. A leader of ZooKeeper 3.8 that is only thawed sometimes keeps leading, and never commits
    /// again.
    fn wake(server: &Server) -> io::Result<()> {
        server.kill()?;
        server.restart()
    }

    fn nodes(cluster: &Cluster) -> &[Server] {
        cluster.nodes()
    }

    fn leader(cluster: &Cluster) -> io::Result<usize> {
        cluster.leader()
    }

    async fn connect(url: &str) -> cerrojo::Result<ZooKeeper> {
        connect(url).await
    }

    async fn connect_for(url: &str, ttl: Ttl) -> cerrojo::Result<ZooKeeper> {
        connected(|| ZooKeeper::builder(url).first_ttl(ttl).connect()).await
    }

    async fn until_complete(servers: &Servers<Self>) -> Outcome {
        Ok(servers.cluster().await_complete()?)
    }

    fn entries(servers: &Servers<Self>, root: &str) -> Outcome<Vec<Entry>> {
        let root = format!("/{root}/");
        let entry = |(session, path): &(u64, String)| {
            let (name, node) = path.strip_prefix(&root)?.split_once('/')?;
            let sequence = node.get(node.len().checked_sub(10)?..)?.to_owned();
            Some((sequence, Entry { name: name.to_owned(), session: *session }))
        };
        let mut entries: Vec<_> = leader(servers)?.ephemerals()?.iter().filter_map(entry).collect();
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(entries.into_iter().map(|(_, entry)| entry).collect())
    }

    fn end_session(servers: &Servers<Self>, session: u64) -> Outcome {
        Ok(servers.nodes()[0].close_session(session)?)
    }

    fn sessions(servers: &Servers<Self>) -> Outcome<usize> {
        let dump = servers.nodes()[0].command("dump")?;
        let (sessions, _) = dump.split_once("ephemeral nodes").ok_or(dump.as_str())?;
        Ok(sessions.lines().filter(|line| line.trim_start().starts_with("0x")).count())
    }

    fn watches(servers: &Servers<Self>) -> Outcome<usize> {
        let mut watches = 0;
        for server in servers.nodes() {
            let said = server.command("mntr")?;
            let count = said.lines().find_map(|line| line.strip_prefix("zk_watch_count\t"));
            watches += count.ok_or(said.as_str())?.parse::<usize>()?;
        }
        Ok(watches)
    }

    async fn held(store: &ZooKeeper, claim: Claim) -> cerrojo::Result<HeldNode> {
        store.held_node(claim).await
    }

    async fn write(held: &HeldNode, root: &str, name: &str) -> cerrojo::Result<()> {
        held.write(Writes::new().create(&format!("/{root}/!{name}"), "")).await
    }

    async fn is_written(servers: &Servers<Self>, root: &str, name: &str) -> Outcome<bool> {
        Ok(client(servers).await?.check_stat(&format!("/{root}/!{name}")).await?.is_some())
    }

    async fn replace_first_note(servers: &Servers<Self>, root: &str, note: &str) -> Outcome {
        let (client, lock) = (client(servers).await?, format!("/{root}/{NAME}"));
        let entries = client.list_children(&lock).await?;
        let first = entries.iter().min_by_key(|entry| &entry[entry.len() - 10..]);
        let path = format!("{lock}/{}", first.ok_or("there is no entry")?);
        Ok(client.set_data(&path, note.as_bytes(), None).await.map(drop)?)
    }
}

/// Another program. It asks the leader, which has all that was written.
async fn client(servers: &Servers<TestedZooKeeper>) -> Outcome<Client> {
    Ok(Client::connect(&leader(servers)?.address()).await?)
}

fn leader(servers: &Servers<TestedZooKeeper>) -> io::Result<&Server> {
    Ok(match servers {
        Servers::One(server) => server,
        Servers::Three(ensemble) => ensemble.up_to_date_leader()?,
    })
}
