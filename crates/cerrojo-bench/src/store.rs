//! The stores that are measured, each with its private servers, and the runtimes that measurements run on.

use std::{
    fs,
    path::{Path, PathBuf},
};

use cerrojo::backend::{mysql::MySql, postgres::Postgres};
use cerrojo_bench::peer::{LEASE_TABLE, SHEDLOCK_TABLE};
use cerrojo_testbed::{EtcdServer, MySqlServer, PostgresServer, RedisServer, ZooKeeperServer};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use crate::Result;

/// The database that clients use. In PostgreSQL it is a copy of `app`, which has the tables.
const DATABASE: &str = "bench";

/// A kind of store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Store {
    Memory,
    Local,
    Redis,
    Redlock,
    Postgres,
    MySql,
    Etcd,
    ZooKeeper,
}

/// A store that runs until it is dropped.
///
/// PostgreSQL, MySQL, etcd and ZooKeeper are one server each, and sync their logs. Redis has no persistence, and Redlock has three
/// nodes. None asks for TLS or a password.
pub(crate) enum Running {
    Memory,
    Local(TempDir),
    Redis(Vec<RedisServer>),
    Postgres(Box<PostgresServer>),
    MySql(Box<MySqlServer>),
    Etcd(Box<EtcdServer>),
    ZooKeeper(Box<ZooKeeperServer>),
}

impl Store {
    pub(crate) const ALL: [Self; 8] = [
        Self::Memory,
        Self::Local,
        Self::Redis,
        Self::Redlock,
        Self::Postgres,
        Self::MySql,
        Self::Etcd,
        Self::ZooKeeper,
    ];

    /// The scheme of its URLs.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Local => "local",
            Self::Redis => "redis",
            Self::Redlock => "redlock",
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
        }
    }

    pub(crate) fn has_server(self) -> bool {
        !matches!(self, Self::Memory | Self::Local)
    }

    /// Starts an empty store. `local` gets a folder in `parent`.
    pub(crate) fn start(self, parent: &Path) -> Result<Running> {
        let redis = |nodes| (0..nodes).map(|_| RedisServer::start()).collect::<Result<_, _>>();
        let running = match self {
            Self::Memory => Running::Memory,
            Self::Local => Running::Local(tempfile::tempdir_in(parent)?),
            Self::Redis => Running::Redis(redis(1)?),
            Self::Redlock => Running::Redis(redis(3)?),
            Self::Postgres => Running::Postgres(Box::new(postgres()?)),
            Self::MySql => Running::MySql(Box::new(mysql()?)),
            Self::Etcd => Running::Etcd(Box::new(EtcdServer::start()?)),
            Self::ZooKeeper => Running::ZooKeeper(Box::new(ZooKeeperServer::start()?)),
        };
        running.renew()?;
        Ok(running)
    }
}

/// With PostgreSQL's own size of buffers, and room for three connections of each of a hundred lockers.
fn postgres() -> Result<PostgresServer> {
    let builder = PostgresServer::builder().hba("host all all 127.0.0.1/32 trust");
    let server =
        builder.option("shared_buffers", "128MB").option("max_connections", "320").start()?;
    server.superuser_sql(LEASE_TABLE)?;
    server.superuser_sql(&Postgres::builder(&server.url("postgres", "app")).init_sql()?)?;
    Ok(server)
}

/// With the sizes of buffers and log that MariaDB and MySQL have by default.
fn mysql() -> Result<MySqlServer> {
    let builder = MySqlServer::builder().option("--innodb-buffer-pool-size=128M");
    let builder = builder.option("--loose-innodb-log-file-size=96M");
    Ok(builder.option("--loose-innodb-redo-log-capacity=100M").start()?)
}

impl Running {
    /// Removes what would slow the next measurement down even on new lock names: dead rows, and a log that awaits its checkpoint.
    pub(crate) fn renew(&self) -> Result<()> {
        match self {
            Self::Local(folder) if files(folder).exists() => fs::remove_dir_all(files(folder))?,
            Self::Postgres(server) => {
                server.superuser_sql(&format!(
                    "DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE); CREATE DATABASE {DATABASE} TEMPLATE app; CHECKPOINT;"
                ))?;
            }
            Self::MySql(server) => {
                let ours = MySql::builder(&self.url()).init_sql()?;
                server.sql(&format!(
                    "DROP DATABASE IF EXISTS {DATABASE}; CREATE DATABASE {DATABASE}; USE {DATABASE}; {SHEDLOCK_TABLE} {ours}"
                ))?;
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        match self {
            Self::Memory | Self::Local(_) => Vec::new(),
            Self::Redis(nodes) => nodes.iter().map(RedisServer::port).collect(),
            Self::Postgres(server) => vec![server.port()],
            Self::MySql(server) => vec![server.port()],
            Self::Etcd(server) => vec![server.port()],
            Self::ZooKeeper(server) => vec![server.port()],
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Memory | Self::Local(_) => Vec::new(),
            Self::Redis(nodes) => nodes.iter().filter_map(RedisServer::id).collect(),
            Self::Postgres(server) => Vec::from_iter(server.id()),
            Self::MySql(server) => Vec::from_iter(server.id()),
            Self::Etcd(server) => Vec::from_iter(server.id()),
            Self::ZooKeeper(server) => Vec::from_iter(server.id()),
        }
    }

    pub(crate) fn url(&self) -> String {
        self.url_at(&self.ports())
    }

    /// The URL for a client that reaches the servers at these ports, such as those of proxies.
    pub(crate) fn url_at(&self, ports: &[u16]) -> String {
        let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}"))).join(",");
        match self {
            Self::Memory => "memory:".to_owned(),
            Self::Local(folder) => local_url(&files(folder)),
            Self::Redis(nodes) if nodes.len() == 1 => format!("redis://{hosts}"),
            // Nodes that have just been started have forgotten nothing, so they may vote at once. A busy machine must not make one look dead.
            Self::Redis(_) => format!("redlock://{hosts}?restart_grace_ms=0&node_limit_ms=2000"),
            Self::Postgres(_) => format!("postgres://postgres@{hosts}/{DATABASE}?sslmode=disable"),
            Self::MySql(_) => format!("mysql://root@{hosts}/{DATABASE}?ssl-mode=DISABLED"),
            Self::Etcd(_) => format!("etcd://{hosts}"),
            Self::ZooKeeper(_) => format!("zookeeper://{hosts}"),
        }
    }

    /// How many requests the servers have had, by their own counters. On Redis only scripts count, on PostgreSQL transactions,
    /// and on MySQL statements.
    pub(crate) fn requests(&self) -> Result<Option<f64>> {
        Ok(Some(match self {
            Self::Memory | Self::Local(_) => return Ok(None),
            Self::Redis(nodes) => nodes.iter().map(scripts).sum::<Result<f64>>()?,
            Self::Postgres(server) => {
                let count = format!(
                    "SELECT xact_commit FROM pg_stat_database WHERE datname = '{DATABASE}'"
                );
                server.superuser_sql(&count)?.trim().parse()?
            }
            Self::MySql(server) => {
                let row = server.sql("SHOW GLOBAL STATUS LIKE 'Questions'")?;
                row.trim_start_matches("Questions\t").parse()?
            }
            Self::Etcd(server) => server.metric("grpc_server_msg_received_total")? as f64,
            Self::ZooKeeper(server) => {
                let all = server.command("mntr")?;
                let count = all.lines().find_map(|line| line.strip_prefix("zk_packets_received\t"));
                count.ok_or("no zk_packets_received in mntr")?.parse()?
            }
        }))
    }
}

/// Adds up lines such as `cmdstat_evalsha:calls=7,usec=40`.
fn scripts(node: &RedisServer) -> Result<f64> {
    let all = node.command(&["INFO", "commandstats"])?.to_string();
    let lines = all.lines().filter(|line| line.starts_with("cmdstat_eval"));
    Ok(lines.filter_map(|line| line.split(['=', ',']).nth(1)?.parse::<f64>().ok()).sum())
}

fn files(folder: &TempDir) -> PathBuf {
    folder.path().join("store")
}

pub(crate) fn local_url(folder: &Path) -> String {
    format!("local:{}", folder.display())
}

/// A runtime on the calling thread alone.
pub(crate) fn one_thread() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// A runtime of two workers, as on a small machine.
pub(crate) fn two_workers() -> Result<Runtime> {
    Ok(Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}
