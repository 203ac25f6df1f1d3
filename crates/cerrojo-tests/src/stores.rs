//! Starts new servers for each store, and returns its URL.

use std::{any::Any, io, time::Duration};

use cerrojo_testbed::{
    EtcdServer, KubeCluster, KubeUser, MySqlServer, PostgresServer, RedisServer, ZooKeeperServer,
};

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

/// A store in MariaDB or MySQL. It is not among [`STORES`], because the tests of a rollout give those to earlier releases.
pub const MYSQL: Row = ("mysql", "mariadbd", || {
    let server = MySqlServer::start()?;
    Ok((server.url(), Box::new(server)))
});

/// A store in Kubernetes. It is not among [`STORES`], because a cluster starts slowly, and so tests share one.
#[derive(Debug)]
pub struct KubeStore {
    pub namespace: String,
    /// Of the service account `cerrojo`, which has exactly the rights of `deploy/kubernetes/role.yaml`.
    pub token: String,
    /// It names its kubeconfig, so no other is looked for. It also names the server, so a test can put a proxy there.
    pub url: String,
}

impl KubeStore {
    /// Makes a new namespace with the Role.
    pub fn on(cluster: &KubeCluster) -> io::Result<Self> {
        let (namespace, port) = (cluster.namespace()?, cluster.port());
        let role = include_str!("../../../deploy/kubernetes/role.yaml");
        cluster
            .kubectl_with_input(&["create", "-n", &namespace, "--validate=false", "-f-"], role)?;
        let token = cluster.token(&namespace, "cerrojo", Duration::from_secs(86_400))?;
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/none");
        cluster.await_status(&token, &lease, 404)?;
        let file = cluster.kubeconfig(KubeUser::Token(&token), port, &namespace)?;
        let url =
            format!("kubernetes://?kubeconfig={}&server=https://127.0.0.1:{port}", file.display());
        Ok(Self { namespace, token, url })
    }
}
