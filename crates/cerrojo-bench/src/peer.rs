//! The lock libraries that take turns, and the program of each.

use std::{
    fmt,
    path::{Path, PathBuf},
    process::Command,
};

/// A lock implementation that runs in its own process. It uses Redis unless another store is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Peer {
    /// Cerrojo.
    Ours,
    /// Cerrojo, whose tasks pass a lease to each other.
    Passing,
    /// `cerrojo serve`, asked by a plain HTTP/1.1 client.
    Serve,
    /// The HTTP gateway of etcd, asked by the same client.
    Gateway,
    /// The crate rslock.
    Rslock,
    /// The lock of redis-py.
    RedisPy,
    /// The npm package redlock.
    NodeRedlock,
    /// The package python-redis-lock.
    PythonRedisLock,
    /// One row in PostgreSQL: an upsert acquires, a delete releases. A waiter retries after 50 to 100 ms.
    Upsert,
    /// PostgreSQL's advisory lock of a session. It writes nothing, and the server queues its waiters.
    SessionAdvisory,
    /// PostgreSQL's advisory lock of a transaction, which stays open until the release.
    TransactionAdvisory,
    /// One row in PostgreSQL: looked for and then inserted, in one SERIALIZABLE transaction. Waits as [`Peer::Upsert`].
    Serializable,
    /// `SELECT FOR UPDATE` of one row in PostgreSQL. The transaction stays open until the release.
    RowLock,
    /// One row in MySQL, in the style of ShedLock: one update acquires, another releases. Waits as [`Peer::Upsert`].
    ShedLock,
    /// MySQL's `GET_LOCK`, with a connection for each holder and each waiter. It writes nothing, and the server queues its waiters.
    GetLock,
    /// The Lock RPC of etcd, on one connection and with a lease for each task.
    LockRpc,
    /// The InterProcessMutex of Curator, in ZooKeeper.
    Curator,
    /// The lock of kazoo, in ZooKeeper.
    Kazoo,
    /// The lock recipe of ZooKeeper's documentation, on the driver that Cerrojo uses.
    Recipe,
    /// One mutex of Tokio for all tasks of a process, whatever their lock names.
    Mutex,
    /// `flock(2)` on a file.
    Flock,
    /// No lock at all, to show that a test detects lost updates.
    NoLock,
}

/// Creates the table for the peers that keep their locks in a PostgreSQL row.
pub const LEASE_TABLE: &str = include_str!("../peers/lease.sql");

/// Creates the table for [`Peer::ShedLock`].
pub const SHEDLOCK_TABLE: &str = include_str!("../peers/shedlock.sql");

/// How a peer's program is run.
enum Program {
    /// A role of our own program, which links the library.
    Own(&'static str),
    /// A script, and the package of the library.
    Python(&'static str, &'static str),
    Node(&'static str),
    /// A class that is compiled when it is run, and the library.
    Java(&'static str, &'static str),
}

impl Peer {
    fn program(self) -> Program {
        match self {
            Self::Ours => Program::Own("ours"),
            Self::Passing => Program::Own("passing"),
            Self::Serve => Program::Own("serve"),
            Self::Gateway => Program::Own("gateway"),
            Self::Rslock => Program::Own("rslock"),
            Self::RedisPy => Program::Python("redis_py.py", "redis"),
            Self::NodeRedlock => Program::Node("node_redlock.mjs"),
            Self::PythonRedisLock => Program::Python("python_redis_lock.py", "redis_lock"),
            Self::Upsert => Program::Own("upsert"),
            Self::SessionAdvisory => Program::Own("session-advisory"),
            Self::TransactionAdvisory => Program::Own("transaction-advisory"),
            Self::Serializable => Program::Own("serializable"),
            Self::RowLock => Program::Own("row-lock"),
            Self::ShedLock => Program::Own("shed-lock"),
            Self::GetLock => Program::Own("get-lock"),
            Self::LockRpc => Program::Own("lock-rpc"),
            Self::Curator => Program::Java("Curator.java", "curator-recipes.jar"),
            Self::Kazoo => Program::Python("kazoo_lock.py", "kazoo"),
            Self::Recipe => Program::Own("recipe"),
            Self::Mutex => Program::Own("mutex"),
            Self::Flock => Program::Own("flock"),
            Self::NoLock => Program::Own("no-lock"),
        }
    }

    /// The peer's name in tables, in lists and in `?format=`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Passing => "passing",
            Self::Serve => "serve",
            Self::Gateway => "gateway",
            Self::Rslock => "rslock",
            Self::RedisPy => "redis-py",
            Self::NodeRedlock => "node-redlock",
            Self::PythonRedisLock => "python-redis-lock",
            Self::Upsert => "upsert",
            Self::SessionAdvisory => "session advisory",
            Self::TransactionAdvisory => "transaction advisory",
            Self::Serializable => "serializable",
            Self::RowLock => "row lock",
            Self::ShedLock => "shedlock row",
            Self::GetLock => "get lock",
            Self::LockRpc => "lock rpc",
            Self::Curator => "curator",
            Self::Kazoo => "kazoo",
            Self::Recipe => "recipe",
            Self::Mutex => "mutex",
            Self::Flock => "flock",
            Self::NoLock => "no lock",
        }
    }

    /// The reason why the peer cannot run here, if any.
    #[must_use]
    pub fn missing(self) -> Option<String> {
        let wanted = match self.program() {
            Program::Own(_) => return None,
            Program::Python(_, package) => python_packages().join(package),
            Program::Node(_) => node_packages().join("redlock"),
            Program::Java(_, library) => java_libraries().join(library),
        };
        (!wanted.exists()).then(|| format!("{self} is not installed; `cargo xtask test` does it"))
    }

    /// The peer's command, without the job's arguments. `own` is the program of this package.
    #[must_use]
    pub fn command(self, own: &Path) -> Command {
        match self.program() {
            Program::Own(kind) => {
                let mut command = Command::new(own);
                command.arg("fleet-worker").arg(kind);
                command
            }
            Program::Python(file, _) => {
                let mut command = Command::new("python3");
                command.env("PYTHONPATH", python_packages()).arg("-B").arg(scripts().join(file));
                command
            }
            Program::Node(file) => {
                let mut command = Command::new("node");
                command.env("NODE_PATH", node_packages()).arg(scripts().join(file));
                command
            }
            Program::Java(file, library) => java(&scripts().join(file), library),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

fn package() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn scripts() -> PathBuf {
    package().join("peers")
}

fn python_packages() -> PathBuf {
    package().join("../../target/peers/python")
}

fn node_packages() -> PathBuf {
    package().join("../../target/peers/node/node_modules")
}

/// Debian's folder of Java libraries.
fn java_libraries() -> PathBuf {
    PathBuf::from("/usr/share/java")
}

fn java(file: &Path, library: &str) -> Command {
    let paths = [library, "slf4j-nop.jar"].map(|name| java_libraries().join(name));
    let [library, silence] = paths.map(|path| path.display().to_string());
    let mut command = Command::new("java");
    // Many JVMs at once warm up sooner without the second JIT compiler.
    command.args(["-Xmx96m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1"]);
    command.arg("-cp").arg(format!("{library}:{silence}")).arg(file);
    command
}
