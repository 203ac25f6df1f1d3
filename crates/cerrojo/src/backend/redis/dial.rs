//! Making connections, whichever way the servers are reached.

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
    batch::{Errand, Together, UnderWay},
    cluster::{Nodes, Shards, masters},
    config::{Address, Config, Login, Servers},
    error::RedisError,
    listener::Ear,
    script::Script,
    sentinels::Sentinels,
    server::{One, Place, Reach, keepalive, patient},
};
use crate::kit::{certificates::Unreadable, url::Tls};

/// One connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    to: To,
    ended: Arc<AtomicBool>,
}

enum To {
    One(One, Arc<Together>),
    Cluster(Shards),
}

impl Connection {
    fn new(to: To, ended: Arc<AtomicBool>) -> Self {
        Self { shared: Arc::new(Shared { to, ended }) }
    }

    /// Whether the connection is known to be closed. A cluster's driver reconnects by itself, and ends only with its
    /// runtime.
    pub(crate) fn has_ended(&self) -> bool {
        self.shared.ended.load(Ordering::Relaxed)
    }

    pub(crate) async fn ask(&mut self, command: &Cmd) -> RedisResult<Value> {
        match &self.shared.to {
            To::One(one, _) => one.ask(command).await,
            // Boxed, to keep the future small outside clusters.
            To::Cluster(cluster) => Box::pin(async { cluster.clone().ask(command).await }).await,
        }
    }

    /// Counts a call as in flight. `None` in a cluster, which has no batches.
    pub(super) fn set_out(&self) -> Option<UnderWay> {
        match &self.shared.to {
            To::One(_, together) => Some(together.set_out()),
            To::Cluster(_) => None,
        }
    }

    /// Adds a call to the next batch. `None` in a cluster.
    pub(super) fn ask_together(
        &self,
        script: &'static Script,
        errand: Errand,
    ) -> Option<impl Future<Output = RedisResult<u64>> + use<>> {
        match &self.shared.to {
            To::One(one, together) => Some(together.ask(one, script, errand)),
            To::Cluster(_) => None,
        }
    }

    async fn subscribe(&mut self, channel: &str) -> RedisResult<()> {
        match &self.shared.to {
            To::One(one, _) => one.clone().subscribe(channel).await,
            To::Cluster(cluster) => cluster.clone().subscribe(channel).await,
        }
    }
}

/// Makes connections.
#[derive(Clone)]
pub(crate) struct Dial {
    way: Way,
    reach: Reach,
    settings: RedisConnectionInfo,
    pub(super) limit: Duration,
}

#[derive(Clone)]
enum Way {
    One(Place),
    Sentinels(Sentinels),
    Cluster(Box<ClusterClient>, Vec<Address>),
}

impl Dial {
    pub(crate) fn new(config: &Config) -> Result<Self, RedisError> {
        let way = match &config.servers {
            Servers::One(address) => Way::One(Place::Host(address.clone())),
            Servers::Socket(path) => Way::One(Place::Socket(path.clone())),
            Servers::Sentinels { addresses, master, login } => Way::Sentinels(Sentinels {
                addresses: addresses.clone(),
                master: master.clone(),
                login: with_login(RedisConnectionInfo::default(), login),
            }),
            Servers::Cluster(nodes) => {
                Way::Cluster(Box::new(cluster(config, nodes)?), nodes.clone())
            }
        };
        let (reach, limit) =
            (Reach::new(config.tls.as_ref(), config.call_limit)?, config.call_limit);
        Ok(Self { way, reach, settings: settings(config), limit })
    }

    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.way, Way::Cluster(..))
    }

    /// Connects, and subscribes to the channel if one is given. The caller sets the time limit.
    pub(crate) async fn dial(
        &self,
        hears: Option<&(Ear, String)>,
    ) -> Result<Connection, RedisError> {
        let ended = Arc::new(AtomicBool::new(false));
        let ear = hears.map(|(ear, _)| ear);
        let config = || patient().set_push_sender(heard_by(ear, &ended));
        let to = match &self.way {
            Way::One(place) => {
                self.single(self.reach.connect(place, &self.settings, config()).await?)
            }
            Way::Sentinels(sentinels) => {
                let way = (config, self.limit);
                self.single(sentinels.connect(&self.reach, &self.settings, way).await?)
            }
            Way::Cluster(client, _) => {
                // The loss of one node does not end the connection.
                let connect = |patience| {
                    let config = ClusterConfig::new().set_connection_timeout(patience);
                    let config = config.set_push_sender(heard_by(ear, &Arc::default()));
                    client.get_async_connection_with_config(config)
                };
                // The driver waits for all seed nodes, then for all others. One stalled node must not use up the limit.
                let driver = match connect(self.limit / 5).await {
                    // They may all be far away.
                    Err(_) => connect(self.limit).await,
                    connected => connected,
                };
                match driver {
                    Ok(driver) => To::Cluster(Shards::new(driver, self.nodes(), &ended)),
                    Err(error) => return Err(self.why(error).await),
                }
            }
        };
        let mut connection = Connection::new(to, ended);
        if let Some((_, channel)) = hears
            && let Err(error) = connection.subscribe(channel).await
        {
            return Err(self.why(error).await);
        }
        Ok(connection)
    }

    /// A connection to one server, with its batches.
    fn single(&self, one: One) -> To {
        To::One(one, Together::new(self.limit))
    }

    fn nodes(&self) -> Nodes {
        let first_host = match &self.way {
            Way::Cluster(_, nodes) => nodes.first().map(|(first, _)| first.clone()),
            _ => None,
        };
        Nodes { reach: self.reach.clone(), settings: self.settings.clone(), first_host }
    }

    /// Connects to one node of a cluster.
    pub(super) async fn dial_node(&self, address: &Address) -> Result<Connection, RedisError> {
        let to = self.single(self.nodes().connect(address).await?);
        Ok(Connection::new(to, Arc::default()))
    }

    /// Finds out why the driver reaches no node. Usually the nodes announce addresses that are unreachable or not in
    /// their certificates, so these are tried.
    async fn why(&self, error: redis::RedisError) -> RedisError {
        let nodes = match &self.way {
            Way::Cluster(_, nodes) if error.kind() == ErrorKind::ClusterConnectionNotFound => nodes,
            _ => return RedisError::Dial(error),
        };
        for node in nodes {
            let Ok(announced) = self.announced_by(node).await else { continue };
            for address in announced {
                let place = Place::Host(address.clone());
                if let Err(error) = self.reach.connect(&place, &self.settings, patient()).await {
                    return error.elsewhere("the node that the cluster announces as", &address);
                }
            }
        }
        RedisError::Dial(error)
    }

    /// The masters' addresses, by this node.
    async fn announced_by(&self, node: &Address) -> Result<Vec<Address>, RedisError> {
        let place = Place::Host(node.clone());
        let one = self.reach.connect(&place, &self.settings, patient()).await?;
        let slots = one.ask(redis::cmd("CLUSTER").arg("SLOTS")).await.map_err(RedisError::Dial)?;
        Ok(masters(&slots, &node.0))
    }
}

impl std::fmt::Debug for Dial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The clients hold passwords.
        f.debug_struct("Dial").finish_non_exhaustive()
    }
}

/// Needed even without a listener, to detect that an idle connection has closed.
fn heard_by(
    ear: Option<&Ear>,
    ended: &Arc<AtomicBool>,
) -> impl Fn(PushInfo) -> Result<(), Infallible> + use<> {
    let (ear, ended) = (ear.cloned(), Arc::clone(ended));
    move |info| {
        if info.kind == PushKind::Disconnection {
            ended.store(true, Ordering::Relaxed);
        }
        if let Some(ear) = &ear {
            ear(info);
        }
        Ok(())
    }
}

fn settings(config: &Config) -> RedisConnectionInfo {
    let settings = RedisConnectionInfo::default();
    with_login(settings.set_protocol(ProtocolVersion::RESP3).set_db(config.db), &config.login)
}

fn with_login(settings: RedisConnectionInfo, login: &Login) -> RedisConnectionInfo {
    let settings = match &login.user {
        Some(user) => settings.set_username(user),
        None => settings,
    };
    match &login.password {
        Some(password) => settings.set_password(password),
        None => settings,
    }
}

/// A driver without retries: the core decides what a lost answer means.
fn cluster(config: &Config, addresses: &[Address]) -> Result<ClusterClient, RedisError> {
    let limit = config.call_limit;
    let tcp = TcpSettings::default()
        .set_nodelay(true)
        .set_keepalive(keepalive(limit))
        .set_user_timeout(limit);
    let info = |(host, port): &Address| -> RedisResult<ConnectionInfo> {
        let (host, port) = (host.clone(), *port);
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
            crate::kit::cryptography::choose();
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
