//! A Redis Cluster.

use std::{io, ops::RangeInclusive, time::Duration};

use super::{builder::RedisBuilder, server::RedisServer};
use crate::time::await_that;

/// How long the nodes may take to know each other.
const LIMIT: Duration = Duration::from_secs(30);

/// The first and the last slot of each node.
const SLOTS: [RangeInclusive<u16>; 3] = [0..=5_460, 5_461..=10_922, 10_923..=16_383];

/// A cluster of three masters that share the slots. With one of them down, the others still serve theirs.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: [RedisServer; 3],
}

/// One more node, which has the data of another.
#[derive(Debug)]
pub struct ClusterReplica {
    server: RedisServer,
}

/// A slot on its way from one node to another: each of its keys is on either of them.
#[derive(Debug)]
pub struct MovingSlot<'a> {
    number: String,
    from: &'a RedisServer,
    to: &'a RedisServer,
}

impl RedisCluster {
    /// Starts the cluster, and waits until all nodes say that all is well.
    ///
    /// # Errors
    ///
    /// When a node does not start, or they do not find each other in time.
    pub fn start() -> io::Result<Self> {
        Self::of(&RedisServer::builder())
    }

    /// As [`start`](Self::start), with nodes like this.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub fn of(node: &RedisBuilder) -> io::Result<Self> {
        let nodes = [clustered(node)?, clustered(node)?, clustered(node)?];
        assign(&nodes)?;
        introduce(&nodes)?;
        nodes.iter().try_for_each(|node| await_ok(node, 3))?;
        Ok(Self { nodes })
    }

    /// The cluster's nodes. One that is restarted empty has forgotten the cluster; `FLUSHALL` forgets the keys only.
    #[must_use]
    pub fn nodes(&self) -> &[RedisServer; 3] {
        &self.nodes
    }

    /// Adds a replica of the first node, with its data. It is promoted when that one has been away for a second or two.
    ///
    /// # Errors
    ///
    /// When the replica does not start, or is not known to all in time.
    pub fn add_replica(&self, like: &RedisBuilder) -> io::Result<ClusterReplica> {
        let ([first, ..], server) = (&self.nodes, clustered(like)?);
        server.command(&["CLUSTER", "MEET", "127.0.0.1", &first.port().to_string()])?;
        let id = first.command(&["CLUSTER", "MYID"])?.to_string();
        await_that("a replica", LIMIT, || Ok(server.command(&["CLUSTER", "REPLICATE", &id]).ok()))?;
        server.await_sync(first)?;
        let own_id = server.command(&["CLUSTER", "MYID"])?.to_string();
        await_that("a replica that all know", LIMIT, || {
            let knows = |node: &RedisServer| -> io::Result<bool> {
                let nodes = node.command(&["CLUSTER", "NODES"])?.to_string();
                Ok(nodes.lines().any(|it| it.starts_with(&own_id) && it.contains("slave")))
            };
            let known = self.nodes.iter().map(knows).collect::<io::Result<Vec<_>>>()?;
            Ok(known.iter().all(|knows| *knows).then_some(()))
        })?;
        // It can ask only those masters for their votes that it knows.
        await_ok(&server, 4)?;
        Ok(ClusterReplica { server })
    }

    /// Begins to move the slot of this key to another node. No key goes by itself.
    ///
    /// # Errors
    ///
    /// When a node does not answer.
    pub fn move_slot(&self, key: &str) -> io::Result<MovingSlot<'_>> {
        let from = self.node_of(key)?;
        let mut others = self.nodes.iter().filter(|node| node.port() != from.port());
        let to = others.next().ok_or(io::ErrorKind::NotFound)?;
        let number = from.command(&["CLUSTER", "KEYSLOT", key])?.to_string();
        let id = |node: &RedisServer| {
            Ok::<_, io::Error>(node.command(&["CLUSTER", "MYID"])?.to_string())
        };
        to.command(&["CLUSTER", "SETSLOT", &number, "IMPORTING", &id(from)?])?;
        from.command(&["CLUSTER", "SETSLOT", &number, "MIGRATING", &id(to)?])?;
        Ok(MovingSlot { number, from, to })
    }

    /// The node that serves this key.
    ///
    /// # Errors
    ///
    /// When no node answers.
    pub fn node_of(&self, key: &str) -> io::Result<&RedisServer> {
        let [first, ..] = &self.nodes;
        let slot = first.command(&["CLUSTER", "KEYSLOT", key])?.to_string();
        let slot = slot.parse().map_err(io::Error::other)?;
        let mut owned = self.nodes.iter().zip(&SLOTS).filter(|(_, slots)| slots.contains(&slot));
        owned.next().map(|(node, _)| node).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl ClusterReplica {
    /// The replica's server.
    #[must_use]
    pub fn server(&self) -> &RedisServer {
        &self.server
    }

    /// Waits until the replica is a master.
    ///
    /// # Errors
    ///
    /// When the replica is not promoted in time.
    pub fn await_promotion(&self) -> io::Result<()> {
        await_that("a promotion", LIMIT, || {
            Ok((self.server.info("role")? == "master").then_some(()))
        })
    }
}

impl MovingSlot<'_> {
    /// Moves one of its keys, if it is there.
    ///
    /// # Errors
    ///
    /// When a node does not answer.
    pub fn take(&self, key: &str) -> io::Result<()> {
        let port = self.to.port().to_string();
        self.from.command(&["MIGRATE", "127.0.0.1", &port, key, "0", "5000"]).map(drop)
    }

    /// Tells both nodes that the slot has moved. All its keys must have moved before.
    ///
    /// # Errors
    ///
    /// When a node does not answer, or one of the slot's keys is left behind.
    pub fn finish(self) -> io::Result<()> {
        let id = self.to.command(&["CLUSTER", "MYID"])?.to_string();
        for node in [self.to, self.from] {
            node.command(&["CLUSTER", "SETSLOT", &self.number, "NODE", &id])?;
        }
        Ok(())
    }
}

impl RedisServer {
    /// Has a node of a cluster serve slots that no other one has.
    ///
    /// # Errors
    ///
    /// When the server refuses them.
    pub fn add_slots(&self, slots: RangeInclusive<u16>) -> io::Result<()> {
        // Before Redis 7 they are named one by one.
        let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
        let slots = slots.iter().map(String::as_str);
        let words: Vec<_> = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect();
        self.command(&words).map(drop)
    }
}

fn clustered(node: &RedisBuilder) -> io::Result<RedisServer> {
    node.clone()
        .clustered()
        .option("cluster-node-timeout", "1000")
        .option("cluster-require-full-coverage", "no")
        .start()
}

fn assign(nodes: &[RedisServer]) -> io::Result<()> {
    for (epoch, (node, slots)) in nodes.iter().zip(SLOTS).enumerate() {
        node.add_slots(slots)?;
        node.command(&["CLUSTER", "SET-CONFIG-EPOCH", &(epoch + 1).to_string()])?;
    }
    Ok(())
}

fn introduce([first, others @ ..]: &[RedisServer; 3]) -> io::Result<()> {
    for node in others {
        first.command(&["CLUSTER", "MEET", "127.0.0.1", &node.port().to_string()])?;
    }
    Ok(())
}

fn await_ok(node: &RedisServer, known: usize) -> io::Result<()> {
    await_that("a cluster in order", LIMIT, || {
        let said = node.command(&["CLUSTER", "INFO"])?.to_string();
        let known = format!("cluster_known_nodes:{known}");
        let wanted = ["cluster_state:ok", "cluster_slots_ok:16384", &known];
        Ok(wanted.iter().all(|line| said.lines().any(|it| it == *line)).then_some(()))
    })
}
