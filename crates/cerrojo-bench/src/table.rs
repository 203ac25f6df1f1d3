//! The table of locks and their peers, and the settings in which they are compared.

use std::{fmt, time::Duration};

use cerrojo_bench::peer::Peer;

use crate::store::Store::{self, Etcd, Local, Memory, MySql, Postgres, Redis, Redlock, ZooKeeper};

/// The group of the lock servers. Each other group has the name of its store.
pub(crate) const SERVE: &str = "serve";

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Load {
    /// Each task of one process has its own lock name.
    Cycles,
    /// Processes of one task each want one name. A client that takes the lock again is no hand-off.
    HandOffs,
    /// The tasks of one process want one name.
    Turns,
    /// The tasks of one process share one name as readers.
    Readers,
    /// Cycles on Redlock while one node is frozen.
    Frozen,
}

/// The conditions under which locks are compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) load: Load,
    /// The number of tasks, or of processes.
    pub(crate) clients: u32,
    /// What a proxy adds. At zero there is no proxy.
    pub(crate) round_trip: Duration,
}

/// One lock library on one store.
pub(crate) struct Lock {
    /// The locks of a group are compared with each other.
    pub(crate) group: &'static str,
    pub(crate) name: &'static str,
    pub(crate) peer: Peer,
    pub(crate) store: Store,
    /// The others run only with `--all-peers`.
    pub(crate) is_default: bool,
}

/// In each group, Cerrojo's locks stand first.
pub(crate) static LOCKS: &[Lock] = &[
    lock(Memory, "Cerrojo, passing", Peer::Passing),
    lock(Memory, "Cerrojo", Peer::Ours),
    lock(Memory, "Tokio's mutex", Peer::Mutex),
    lock(Local, "Cerrojo, passing", Peer::Passing),
    lock(Local, "Cerrojo", Peer::Ours),
    lock(Local, "flock", Peer::Flock),
    lock(Redis, "Cerrojo, passing", Peer::Passing),
    lock(Redis, "Cerrojo", Peer::Ours),
    lock(Redis, "rslock", Peer::Rslock),
    lock(Redis, "redis-py", Peer::RedisPy).on_request(),
    lock(Redis, "python-redis-lock", Peer::PythonRedisLock).on_request(),
    lock(Redis, "node-redlock", Peer::NodeRedlock).on_request(),
    lock(Redlock, "Cerrojo, passing", Peer::Passing),
    lock(Redlock, "Cerrojo", Peer::Ours),
    lock(Redlock, "rslock", Peer::Rslock),
    lock(Redlock, "node-redlock", Peer::NodeRedlock).on_request(),
    lock(Postgres, "Cerrojo, passing", Peer::Passing),
    lock(Postgres, "Cerrojo", Peer::Ours),
    lock(Postgres, "upsert and delete", Peer::Upsert),
    lock(Postgres, "session advisory lock", Peer::SessionAdvisory),
    lock(Postgres, "transaction advisory lock", Peer::TransactionAdvisory).on_request(),
    lock(Postgres, "SELECT FOR UPDATE", Peer::RowLock).on_request(),
    lock(Postgres, "SERIALIZABLE", Peer::Serializable).on_request(),
    lock(MySql, "Cerrojo, passing", Peer::Passing),
    lock(MySql, "Cerrojo", Peer::Ours),
    lock(MySql, "ShedLock-style row", Peer::ShedLock),
    lock(MySql, "GET_LOCK", Peer::GetLock),
    lock(Etcd, "Cerrojo, passing", Peer::Passing),
    lock(Etcd, "Cerrojo", Peer::Ours),
    lock(Etcd, "Lock RPC", Peer::LockRpc),
    lock(ZooKeeper, "Cerrojo, passing", Peer::Passing),
    lock(ZooKeeper, "Cerrojo", Peer::Ours),
    lock(ZooKeeper, "ZooKeeper's recipe", Peer::Recipe),
    lock(ZooKeeper, "Curator", Peer::Curator).on_request(),
    lock(ZooKeeper, "kazoo", Peer::Kazoo).on_request(),
    lock(Local, "Cerrojo on local", Peer::Serve).over_http(),
    lock(Etcd, "Cerrojo on etcd", Peer::Serve).over_http(),
    lock(Etcd, "etcd's gateway", Peer::Gateway).over_http(),
];

const fn lock(store: Store, name: &'static str, peer: Peer) -> Lock {
    Lock { group: store.name(), name, peer, store, is_default: true }
}

/// The values of `--lock`.
pub(crate) fn groups() -> Vec<&'static str> {
    let mut groups = Vec::from_iter(LOCKS.iter().map(|lock| lock.group));
    groups.dedup();
    groups
}

impl Lock {
    const fn on_request(self) -> Self {
        Self { is_default: false, ..self }
    }

    const fn over_http(self) -> Self {
        Self { group: SERVE, ..self }
    }

    pub(crate) fn is_ours(&self) -> bool {
        matches!(self.peer, Peer::Ours | Peer::Passing | Peer::Serve)
    }

    /// Whether the lock works in this setting, and the setting means something for it.
    pub(crate) fn can_run(&self, Setting { load, clients, round_trip }: Setting) -> bool {
        let has_network = self.store.has_server() || self.group == SERVE;
        let has_load = match load {
            _ if self.peer == Peer::Passing => load == Load::Turns,
            // The worker has only one mutex or file, whatever the names.
            Load::Cycles => clients == 1 || !matches!(self.peer, Peer::Mutex | Peer::Flock),
            Load::HandOffs => clients > 1 && self.store != Memory,
            // `flock` blocks its thread. To a lock server, turns are hand-offs.
            Load::Turns => self.peer != Peer::Flock && self.group != SERVE,
            Load::Readers => matches!(self.peer, Peer::Ours | Peer::Curator),
            Load::Frozen => self.store == Redlock,
        };
        has_load && (has_network || round_trip.is_zero())
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (load, clients) = match self.load {
            Load::Cycles => ("cycles", ["task", "tasks"]),
            Load::HandOffs => ("hand-offs", ["process", "processes"]),
            Load::Turns => ("turns", ["task", "tasks"]),
            Load::Readers => ("readers", ["task", "tasks"]),
            Load::Frozen => ("cycles with a frozen node", ["task", "tasks"]),
        };
        write!(
            f,
            "{load}, {} {}",
            self.clients,
            if self.clients == 1 { clients[0] } else { clients[1] }
        )?;
        if !self.round_trip.is_zero() {
            write!(f, ", {} ms", self.round_trip.as_micros() as f64 / 1e3)?;
        }
        Ok(())
    }
}
