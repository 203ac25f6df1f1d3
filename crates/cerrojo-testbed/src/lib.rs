//! Starts, freezes, kills and crashes real things for tests. Knows nothing of cerrojo.
//!
//! | | |
//! |---|---|
//! | [`Process`] | a real child: SIGKILL, SIGSTOP, SIGCONT, talk by lines, every wait bounded |
//! | [`PowerLoss`] | what a power loss leaves of a folder's files |
//! | [`ClockSkew`] | a wall clock that is wrong for one process, and changes while it runs; a machine that was suspended |
//! | [`Fork`] | a process that is forked in its midst |
//! | [`OldKernel`] | a kernel from before 5.10 |
//! | [`Disk`] | a small filesystem of its own: full, read-only |
//! | [`RedisServer`] | a private `redis-server`: frozen, killed, restarted with and without its data, replicated, restored |
//! | [`Sentinels`] | a master and a replica of that kind, and three sentinels |
//! | [`RedisCluster`] | three masters of that kind that share the slots |
//! | [`PostgresServer`] | a private PostgreSQL: frozen, killed, restarted, replicated, promoted and restored, with TLS or a wrong clock |
//! | [`PgBouncer`] | a pool of connections in front of it |
//! | [`MySqlServer`] | a private MariaDB or MySQL: frozen, killed, restarted, replicated, promoted and restored, with TLS, a wrong clock or a power loss |
//! | [`GaleraCluster`] | three MariaDB servers of that kind that all take writes |
//! | [`ZooKeeperServer`] | a private ZooKeeper: frozen, killed, restarted with and without its data, with TLS or a wrong clock |
//! | [`ZooKeeperEnsemble`] | three servers of that kind that elect a leader: cut off from each other, restored |
//! | [`EtcdServer`] | a private `etcd`: frozen, killed, restarted, with TLS and users |
//! | [`EtcdCluster`] | three of that kind that agree on a leader: cut off from each other, restored |
//! | [`EtcdGrpcProxy`] | etcd's own proxy in front of a server |
//! | [`BucketServer`] | a private S3, Google or Azure with one bucket: frozen, killed, with a wrong clock, or a rate limit |
//! | [`KubeCluster`] | a private API server of Kubernetes on its own etcd: frozen, killed, restarted, restored, with users |
//! | [`KubePod`] | what a program sees of that cluster from inside a pod |
//! | [`KubeScheduler`] | a real client-go that competes for a Lease |
//! | [`Certificates`] | a throw-away authority, a server's and a client's certificate |
//! | [`Nginx`] | a private nginx in front of HTTP servers |
//! | [`Proxy`] | a TCP proxy in front of a server: delays, holds, drops, cuts, resets, refuses, while it runs; counts round trips |
//! | [`Relay`] | an HTTP proxy in front of a server: refuses, repeats or withholds single requests, or loses their answers |
//! | [`Port`] | a free port that stays one's own while nobody listens on it |
//! | [`Shared`] | a server that several tests use: started by the first, stopped with the last |
//! | [`sweep_at_exit`] | no server, child or folder outlives a process that is killed |
//! | [`need`] | whether a test whose program is missing is ignored or fails |
//!
//! Linux only. The shims need a C compiler (`cc`).
#![cfg(target_os = "linux")]

mod backup;
mod bucket;
mod certificates;
mod daemon;
mod disk;
mod etcd;
mod http;
mod kubernetes;
mod links;
mod mysql;
mod need;
mod nginx;
mod port;
mod postgres;
mod process;
mod proxy;
mod redis;
mod shared;
mod shim;
mod sweeper;
mod time;
mod zookeeper;

pub use backup::Backup;
pub use bucket::{BucketServer, Cloud};
pub use certificates::{Certificates, Recipe, crypto_provider};
pub use disk::Disk;
pub use etcd::{EtcdBuilder, EtcdCluster, EtcdGrpcProxy, EtcdServer};
pub use http::{Fault, HttpServer, Relay, Request, Response};
pub use kubernetes::{
    KubeBuilder, KubeCluster, KubePod, KubeScheduler, KubeSchedulerBuilder, KubeUser,
};
pub use links::Traffic;
pub use mysql::{GaleraCluster, MySqlBuilder, MySqlServer};
pub use need::{Need, need, need_namespaces};
pub use nginx::Nginx;
pub use port::Port;
pub use postgres::{PgBouncer, PgBouncerBuilder, PostgresBackup, PostgresBuilder, PostgresServer};
pub use process::Process;
pub use proxy::{Bytes, Counts, Direction, Proxy, RoundTrips, steady_round_trips};
pub use redis::{
    ClusterReplica, MovingSlot, RedisBuilder, RedisClient, RedisCluster, RedisServer, Reply,
    Sentinels,
};
pub use shared::Shared;
pub use shim::{ClockSkew, Fork, OldKernel, PowerLoss};
pub use sweeper::{sweep_at_exit, temporary_folder};
pub use zookeeper::{ZooKeeperBuilder, ZooKeeperEnsemble, ZooKeeperServer};
