//! Starts new servers for each store, and returns its URL.

use std::{any::Any, io};

use cerrojo_testbed::{EtcdServer, PostgresServer, RedisServer, ZooKeeperServer};

/// The URL of a store, and its servers.
pub type Running = (String, Box<dyn Any>);

/// A store, the program that it needs, and how it is started.
type Row = (&'static str, &'static str, fn() -> io::Result<Running>);

pub const STORES: [Row; 5] = [
    ("redis", "redis-server", || {
        let server = RedisServer::start()?;
        Ok((format!("redis://{}", server.address()), Box::new(server)))
    }),
    ("redlock", "redis-server", || {
        let nodes: io::Result<Vec<_>> = (0..3).map(|_| RedisServer::start()).collect();
        let nodes = nodes?;
        let hosts: Vec<_> = nodes.iter().map(RedisServer::address).collect();
        // Servers that were started a moment ago would have no vote, and a busy machine needs more than 50 ms.
        let url = format!("redlock://{}?restart_grace_ms=0&node_limit_ms=3000", hosts.join(","));
        Ok((url, Box::new(nodes)))
    }),
    ("postgres", "postgres", || {
        let server = PostgresServer::start()?;
        server.create_role("app", "")?;
        server.superuser_sql("GRANT CREATE ON DATABASE app TO app")?;
        Ok((server.url("app", "app"), Box::new(server)))
    }),
    ("etcd", "etcd", || {
        let server = EtcdServer::start()?;
        Ok((format!("etcd://{}", server.address()), Box::new(server)))
    }),
    ("zookeeper", "zkServer.sh", || {
        let server = ZooKeeperServer::start()?;
        Ok((format!("zookeeper://{}", server.address()), Box::new(server)))
    }),
];
