//! The kinds of store that the lab can start.

use std::fmt;

/// A kind of store. `memory` is none: processes cannot share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub enum Kind {
    /// The embedded store.
    Local,
    /// One PostgreSQL server.
    Postgres,
    /// Three members of etcd.
    Etcd,
    /// Three ZooKeeper servers.
    ZooKeeper,
    /// One Redis server.
    Redis,
    /// Five Redis servers.
    Redlock,
}

impl Kind {
    /// All kinds, the fenced ones first.
    pub const ALL: [Self; 6] =
        [Self::Local, Self::Postgres, Self::Etcd, Self::ZooKeeper, Self::Redis, Self::Redlock];

    /// Whether its grants carry tokens.
    #[must_use]
    pub fn is_fenced(self) -> bool {
        !matches!(self, Self::Redis | Self::Redlock)
    }

    /// The programs that it needs, each with its Debian package.
    #[must_use]
    pub fn programs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Local => &[],
            Self::Postgres => &[("postgres", "postgresql"), ("cc", "gcc")],
            Self::Etcd => &[("etcd", "etcd-server"), ("etcdctl", "etcd-client")],
            Self::ZooKeeper => &[("zkServer.sh", "zookeeper"), ("cc", "gcc")],
            Self::Redis | Self::Redlock => &[("redis-server", "redis-server"), ("cc", "gcc")],
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Local => "local",
            Self::Postgres => "postgres",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
            Self::Redis => "redis",
            Self::Redlock => "redlock",
        })
    }
}
