//! The kinds of lock: ours on each store, and those of others that are shown beside them.

use std::fmt;

use clap::{ValueEnum, builder::PossibleValue};

use crate::{
    client::{Library, node_redlock},
    servers::{self, Kind},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    Ours(Kind),
    NodeRedlock,
    EtcdLockApi,
    PgAdvisory,
}

impl Lock {
    pub(crate) fn is_fenced(self) -> bool {
        matches!(self, Self::Ours(kind) if kind.is_fenced())
    }

    /// The servers that it runs on.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Ours(kind) => kind,
            Self::NodeRedlock => Kind::Redlock,
            Self::EtcdLockApi => Kind::Etcd,
            Self::PgAdvisory => Kind::Postgres,
        }
    }

    pub(super) fn library(self) -> Library {
        match self {
            Self::Ours(_) => Library::Cerrojo,
            Self::NodeRedlock => Library::NodeRedlock,
            Self::EtcdLockApi => Library::EtcdLockApi,
            Self::PgAdvisory => Library::PgAdvisory,
        }
    }

    /// What to install first; `None` if all is there.
    pub(super) fn missing(self) -> Option<String> {
        let library = || (self == Self::NodeRedlock).then(node_redlock::missing).flatten();
        servers::missing(self.kind()).or_else(library)
    }
}

impl From<Kind> for Lock {
    fn from(kind: Kind) -> Self {
        Self::Ours(kind)
    }
}

impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", PossibleValue::get_name))
    }
}

impl ValueEnum for Lock {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Ours(Kind::Local),
            Self::Ours(Kind::Postgres),
            Self::Ours(Kind::Etcd),
            Self::Ours(Kind::ZooKeeper),
            Self::Ours(Kind::Redis),
            Self::Ours(Kind::Redlock),
            Self::NodeRedlock,
            Self::EtcdLockApi,
            Self::PgAdvisory,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let other = |name, help| Some(PossibleValue::new(name).help(help));
        match self {
            Self::Ours(kind) => kind.to_possible_value(),
            Self::NodeRedlock => other("node-redlock", "Not Cerrojo: the npm package redlock"),
            Self::EtcdLockApi => other("etcd-lock-api", "Not Cerrojo: etcd's own Lock call"),
            Self::PgAdvisory => other("pg-advisory", "Not Cerrojo: PostgreSQL's advisory lock"),
        }
    }
}
