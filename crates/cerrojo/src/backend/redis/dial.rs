//! Makes connections to a server, a Sentinel's master or a cluster, and passes their push messages to the waiters.

use std::{
    convert::Infallible,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{
    ClientTlsConfig, Cmd, ConnectionAddr, ConnectionInfo, ErrorKind, IntoConnectionInfo,
    ProtocolVersion, PushInfo, PushKind, RedisConnectionInfo, RedisResult, TlsCertificates,
    TlsMode, Value,
    cluster::{ClusterClient, ClusterConfig},
    io::tcp::TcpSettings,
};

use super::{
    batch::{BatchCall, Batcher, InFlight},
    cluster::{Cluster, Nodes, masters},
    config::{Config, Servers},
    error::{CallError, RedisError},
    sentinels::Sentinels,
    server::{Connector, Greeting, Location, Server, keepalive},
    wire::Listener,
};
use crate::{
    net::{
        tls::Unreadable,
        url::{Address, Login, Tls},
    },
    spi::waiters::Waiters,
    system::drivers::{check_unix_sockets, redis::with_limited_writes},
};

/// One connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Connection {
    shared: Arc<ConnectionState>,
}

struct ConnectionState {
    to: Transport,
    ended: Arc<AtomicBool>,
}

enum Transport {
    Server(Server, Arc<Batcher>),
    Cluster(Cluster),
}

impl Connection {
    fn new(to: Transport, ended: Arc<AtomicBool>) -> Self {
        Self { shared: Arc::new(ConnectionState { to, ended }) }
    }

    /// Whether the connection is known to be closed. A cluster's driver reconnects by itself, and ends only with its
    /// runtime.
    pub(crate) fn has_ended(&self) -> bool {
        self.shared.ended.load(Ordering::Relaxed)
    }

    pub(crate) async fn ask(&self, command: &Cmd) -> RedisResult<Value> {
        match &self.shared.to {
            Transport::Server(server, _) => server.ask(command).await,
            // Boxed, to keep the future small outside clusters.
            Transport::Cluster(cluster) => {
                Box::pin(async { cluster.clone().ask(command).await }).await
            }
        }
    }

    /// Counts a call as in flight. `None` in a cluster, which has no batches.
    pub(super) fn begin_call(&self) -> Option<InFlight> {
        match &self.shared.to {
            Transport::Server(_, batcher) => Some(batcher.begin_call()),
            Transport::Cluster(_) => None,
        }
    }

    /// Adds a call to the next batch. `None` in a cluster.
    pub(super) fn ask_in_batch(
        &self,
        batch_call: BatchCall,
    ) -> Option<impl Future<Output = RedisResult<u64>> + use<>> {
        match &self.shared.to {
            Transport::Server(_, batcher) => Some(batcher.ask(batch_call)),
            Transport::Cluster(_) => None,
        }
    }

    async fn subscribe(&self, channel: &str) -> RedisResult<()> {
        match &self.shared.to {
            Transport::Server(server, _) => {
                server.ask(redis::cmd("SUBSCRIBE").arg(channel)).await.map(drop)
            }
            Transport::Cluster(cluster) => cluster.clone().subscribe(channel).await,
        }
    }
}

/// Makes connections.
#[derive(Clone)]
pub(crate) struct Dial {
    topology: Topology,
    connector: Connector,
    settings: RedisConnectionInfo,
    pub(super) limit: Duration,
}

#[derive(Clone)]
enum Topology {
    Server(Location),
    Sentinels(Sentinels),
    Cluster(Box<ClusterClient>, Vec<Address>),
}

impl Dial {
    pub(crate) fn new(config: &Config) -> Result<Self, RedisError> {
        let topology = match &config.servers {
            Servers::One(address) => Topology::Server(Location::Host(address.clone())),
            Servers::Socket(path) => {
                check_unix_sockets().map_err(CallError::Config)?;
                Topology::Server(Location::Socket(path.clone()))
            }
            Servers::Sentinels { addresses, master, login } => Topology::Sentinels(Sentinels {
                addresses: addresses.clone(),
                master: master.clone(),
                login: with_login(RedisConnectionInfo::default(), login.as_ref()),
            }),
            Servers::Cluster(nodes) => {
                Topology::Cluster(Box::new(cluster(config, nodes)?), nodes.clone())
            }
        };
        let (connector, limit) =
            (Connector::new(config.tls.as_ref(), config.call_limit)?, config.call_limit);
        Ok(Self { topology, connector, settings: settings(config), limit })
    }

    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.topology, Topology::Cluster(..))
    }

    /// The caller sets the time limit.
    pub(super) async fn dial(
        &self,
        listener: Option<&Listener>,
    ) -> Result<(Connection, Greeting), RedisError> {
        let ended = Arc::new(AtomicBool::new(false));
        let handler = push_handler(listener, &ended);
        let mut greeting: Greeting = Box::pin(async { Ok(()) });
        let to = match &self.topology {
            Topology::Server(location) => {
                let server;
                (server, greeting) =
                    self.connector.open(location, &self.settings, Some(handler)).await?;
                Self::single(server)
            }
            Topology::Sentinels(sentinels) => {
                let how = (&handler, self.limit);
                Self::single(sentinels.connect(&self.connector, &self.settings, how).await?)
            }
            Topology::Cluster(client, _) => {
                // The loss of one node does not end the connection.
                let connect = |wait_max| {
                    let handler = push_handler(listener, &Arc::default());
                    let config = ClusterConfig::new().set_connection_timeout(wait_max);
                    let config = config.set_push_sender(move |info| {
                        handler(info);
                        Ok::<_, Infallible>(())
                    });
                    client.get_async_connection_with_config(config)
                };
                // The driver waits for all seed nodes, then for all others. One stalled node must not use up the limit.
                let driver = match connect(self.limit / 5).await {
                    // They may all be far away.
                    Err(_) => connect(self.limit).await,
                    connected => connected,
                };
                match driver {
                    Ok(driver) => Transport::Cluster(Cluster::new(driver, self.nodes(), &ended)),
                    Err(error) => return Err(self.why(error).await),
                }
            }
        };
        Ok((Connection::new(to, ended), greeting))
    }

    pub(super) async fn subscribe(
        &self,
        connection: &Connection,
        channel: &str,
    ) -> Result<(), RedisError> {
        match connection.subscribe(channel).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.why(error).await),
        }
    }

    /// A connection to one server, with its batches.
    fn single(server: Server) -> Transport {
        let batcher = Batcher::new(Arc::clone(&server.wire));
        Transport::Server(server, batcher)
    }

    fn nodes(&self) -> Nodes {
        let first_host = match &self.topology {
            Topology::Cluster(_, nodes) => nodes.first().map(|first| first.host.clone()),
            _ => None,
        };
        Nodes { connector: self.connector.clone(), settings: self.settings.clone(), first_host }
    }

    /// Connects to one node of a cluster.
    pub(super) async fn dial_node(&self, address: &Address) -> Result<Connection, RedisError> {
        let to = Self::single(self.nodes().connect(address).await?);
        Ok(Connection::new(to, Arc::default()))
    }

    /// Finds out why the driver reaches no node. Usually the nodes announce addresses that are unreachable or not in
    /// their certificates, so these are tried.
    async fn why(&self, error: redis::RedisError) -> RedisError {
        let nodes = match &self.topology {
            Topology::Cluster(_, nodes) if error.kind() == ErrorKind::ClusterConnectionNotFound => {
                nodes
            }
            _ => return RedisError::Dial(error),
        };
        for node in nodes {
            let Ok(announced) = self.announced_by(node).await else { continue };
            for address in announced {
                let location = Location::Host(address.clone());
                if let Err(error) = self.connector.connect(&location, &self.settings).await {
                    return error.elsewhere("the node that the cluster announces as", &address);
                }
            }
        }
        RedisError::Dial(error)
    }

    /// The masters' addresses, by this node.
    async fn announced_by(&self, node: &Address) -> Result<Vec<Address>, RedisError> {
        let location = Location::Host(node.clone());
        let server = self.connector.connect(&location, &self.settings).await?;
        let slots =
            server.ask(redis::cmd("CLUSTER").arg("SLOTS")).await.map_err(RedisError::Dial)?;
        Ok(masters(&slots, &node.host))
    }
}

impl std::fmt::Debug for Dial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The clients hold passwords.
        f.debug_struct("Dial").finish_non_exhaustive()
    }
}

/// Needed even without a listener, to detect that an idle connection has closed.
fn push_handler(listener: Option<&Listener>, ended: &Arc<AtomicBool>) -> Listener {
    let (listener, ended) = (listener.cloned(), Arc::clone(ended));
    Arc::new(move |info| {
        if info.kind == PushKind::Disconnection {
            ended.store(true, Ordering::Relaxed);
        }
        if let Some(listener) = &listener {
            listener(info);
        }
    })
}

fn settings(config: &Config) -> RedisConnectionInfo {
    let settings = RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP3);
    with_login(settings.set_db(config.db), config.login.as_ref())
}

fn with_login(settings: RedisConnectionInfo, login: Option<&Login>) -> RedisConnectionInfo {
    let Some(Login { user, password }) = login else { return settings };
    match user {
        Some(user) => settings.set_username(user).set_password(password),
        None => settings.set_password(password),
    }
}

/// A driver without retries: the core decides what a lost answer means.
fn cluster(config: &Config, addresses: &[Address]) -> Result<ClusterClient, RedisError> {
    let limit = config.call_limit;
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(keepalive(limit));
    let tcp = with_limited_writes(tcp, limit);
    let info = |address: &Address| -> RedisResult<ConnectionInfo> {
        let Address { host, port } = address.clone();
        let address = match config.tls {
            None => ConnectionAddr::Tcp(host, port),
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
        };
        let info = address.into_connection_info()?;
        Ok(info.set_redis_settings(settings(config)).set_tcp_settings(tcp.clone()))
    };
    let nodes: RedisResult<Vec<_>> = addresses.iter().map(info).collect();
    let builder = ClusterClient::builder(nodes.map_err(RedisError::Dial)?)
        .retries(0)
        .connection_timeout(limit)
        .response_timeout(limit)
        .use_protocol(ProtocolVersion::RESP3)
        .tcp_settings(tcp.clone());
    let builder = match &config.tls {
        None => builder,
        Some(tls) => {
            // This driver would set a choice for the process by itself, or panic.
            crate::net::tls::install_provider();
            builder.tls(TlsMode::Secure).certs(certificates(tls)?)
        }
    };
    builder.build().map_err(RedisError::Dial)
}

fn certificates(tls: &Tls) -> Result<TlsCertificates, RedisError> {
    let client_tls = match &tls.client {
        Some((cert, key)) => {
            Some(ClientTlsConfig { client_cert: read(cert)?, client_key: read(key)? })
        }
        None => None,
    };
    let root_cert = tls.ca.as_deref().map(read).transpose()?;
    Ok(TlsCertificates { client_tls, root_cert })
}

fn read(path: &Path) -> Result<Vec<u8>, RedisError> {
    std::fs::read(path).map_err(|error| Unreadable::io(path, error).into())
}

pub(crate) fn listener(waiters: &Arc<Waiters>) -> Listener {
    let waiters = Arc::downgrade(waiters);
    Arc::new(move |info| {
        if let Some(waiters) = waiters.upgrade() {
            receive(&waiters, &info);
        }
    })
}

fn receive(waiters: &Waiters, info: &PushInfo) {
    match (&info.kind, info.data.as_slice()) {
        // Notifications may have been lost.
        (PushKind::Disconnection, _) => waiters.wake_all(),
        (PushKind::Message, [_channel, Value::BulkString(message)]) => waiters.dispatch(message),
        _ => {}
    }
}
