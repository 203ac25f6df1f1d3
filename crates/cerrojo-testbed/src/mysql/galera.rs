//! Three MariaDB servers that all take writes.

use std::{fs, io, os::unix::fs::PermissionsExt};

use super::{builder::MySqlBuilder, flavour::Flavour, server::MySqlServer};
use crate::{daemon::LIMIT, port::Port, time::await_that};

const LIBRARY: &str = "/usr/lib/galera/libgalera_smm.so";

/// A small cache of writes, and a node that is silent for three seconds is given up.
const PROVIDER_OPTIONS: &str = "base_host=127.0.0.1;gcache.size=8M;gcache.page_size=8M;\
    evs.keepalive_period=PT0.3S;evs.inactive_check_period=PT0.3S;evs.suspect_timeout=PT3S;evs.inactive_timeout=PT4S;\
    evs.install_timeout=PT4S;gmcast.peer_timeout=PT3S";

/// A Galera cluster of three nodes. They are MariaDB, whichever server comes first on the `PATH`.
///
/// When one node is killed or frozen, the others go on after about three seconds. When two are, the last one becomes
/// non-primary and refuses statements. A node that is thawed or restarted joins again and gets what it has missed, if the others
/// are still a majority; it refuses statements until then.
#[derive(Debug)]
pub struct GaleraCluster {
    nodes: Vec<MySqlServer>,
    /// Each node's ports for the group's messages and for the writes that it has missed.
    _ports: Vec<(Port, Port)>,
}

impl GaleraCluster {
    /// The programs to [`need`](crate::need()).
    pub const PROGRAMS: &[&str] =
        &["mariadbd", "mariadb-install-db", "mariadb", "mariadb-dump", LIBRARY];

    /// Starts the nodes, and waits until each takes writes and knows of the others.
    ///
    /// # Errors
    ///
    /// As [`MySqlBuilder::start`].
    pub fn start() -> io::Result<Self> {
        let ports = (0..3).map(|_| Ok((Port::reserve()?, Port::reserve()?)));
        let ports = ports.collect::<io::Result<Vec<_>>>()?;
        let peers = Vec::from_iter(ports.iter().map(|(group, _)| group.address())).join(",");
        let mut nodes = Vec::new();
        for (group, transfer) in &ports {
            let node = MySqlServer::new(options(&peers, group, transfer))?;
            // Debian has MariaDB's own scripts in a package that starts a service. With the method `skip`, a joiner never gets in sync.
            let script = node.path("wsrep_sst_copy");
            fs::write(&script, include_str!("wsrep_sst_copy.sh"))?;
            fs::set_permissions(script, PermissionsExt::from_mode(0o700))?;
            node.restart_with(if nodes.is_empty() { &["--wsrep-new-cluster"] } else { &[] })?;
            nodes.push(node);
        }
        let look = "SELECT variable_value FROM information_schema.global_status
            WHERE variable_name IN ('wsrep_cluster_size', 'wsrep_local_state_comment') ORDER BY variable_name";
        for node in &nodes {
            await_that("a node in sync", LIMIT, || {
                Ok((node.sql(look)? == "3\nSynced").then_some(()))
            })
            .map_err(|error| node.with_log(&error))?;
        }
        Ok(Self { nodes, _ports: ports })
    }

    /// The three nodes.
    #[must_use]
    pub fn nodes(&self) -> &[MySqlServer] {
        &self.nodes
    }

    /// The three nodes.
    #[must_use]
    pub fn nodes_mut(&mut self) -> &mut [MySqlServer] {
        &mut self.nodes
    }
}

fn options(peers: &str, group: &Port, transfer: &Port) -> MySqlBuilder {
    let (group, transfer) = (group.address(), transfer.address());
    let addresses = format!("gmcast.listen_addr=tcp://{group};ist.recv_addr={transfer}");
    MySqlBuilder::of(Flavour::MariaDb)
        .option("--wsrep-on=ON")
        .option("--binlog-format=ROW")
        .option("--innodb-autoinc-lock-mode=2")
        .option("--wsrep-sst-method=copy")
        .option(&format!("--wsrep-provider={LIBRARY}"))
        .option(&format!("--wsrep-provider-options={PROVIDER_OPTIONS};{addresses}"))
        .option(&format!("--wsrep-node-address={group}"))
        .option(&format!("--wsrep-cluster-address=gcomm://{peers}"))
}
