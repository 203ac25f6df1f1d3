//! Redis Cluster. The driver's retries are off, so redirects for moving slots are handled here.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{
    Cmd, FromRedisValue, RedisConnectionInfo, RedisError, RedisResult, ServerErrorKind, Value,
    aio::ConnectionLike, cluster_async::ClusterConnection,
};
use tokio::sync::oneshot;

use super::{
    error,
    server::{Connector, Location, Server},
};
use crate::{clock, net::url::Address, runtime::on_drop::OnDrop};

/// How long the nodes are given to agree where a slot is, before each further try.
const PAUSES: [Duration; 5] = [
    Duration::from_millis(2),
    Duration::from_millis(10),
    Duration::from_millis(20),
    Duration::from_millis(40),
    Duration::from_millis(80),
];

/// The driver's connections to all nodes. Clones share them.
#[derive(Clone)]
pub(super) struct Cluster {
    driver: ClusterConnection,
    nodes: Arc<Nodes>,
    /// Closed with the last clone.
    _in_use: Arc<oneshot::Sender<()>>,
}

/// Connects to single nodes, without the driver.
pub(super) struct Nodes {
    pub(super) connector: Connector,
    pub(super) settings: RedisConnectionInfo,
    /// The host of the first seed node. It stands in where an address has no host.
    pub(super) first_host: Option<String>,
}

impl Nodes {
    pub(super) async fn connect(&self, address: &Address) -> Result<Server, error::RedisError> {
        let Address { host, port } = address.clone();
        let first = self.first_host.clone().filter(|_| ["", "?"].contains(&host.as_str()));
        let location = Location::Host(Address { host: first.unwrap_or(host), port });
        self.connector.connect(&location, &self.settings).await
    }
}

impl Cluster {
    /// Wraps a driver that lives on this runtime. `ended` is set when the runtime ends.
    pub(super) fn new(driver: ClusterConnection, nodes: Nodes, ended: &Arc<AtomicBool>) -> Self {
        let (in_use, gone) = oneshot::channel();
        let ended = Arc::clone(ended);
        let end = OnDrop::new(move || ended.store(true, Ordering::Relaxed));
        tokio::spawn(async move {
            drop(gone.await);
            drop(end);
        });
        Self { driver, nodes: Arc::new(nodes), _in_use: Arc::new(in_use) }
    }

    /// Calls the node that has the command's key. A redirect means that nothing was done, so the call is retried up to 5 times,
    /// after pauses of 2 to 80 ms, within the caller's time limit.
    pub(super) async fn ask(&mut self, command: &Cmd) -> RedisResult<Value> {
        for pause in PAUSES {
            match self.ask_once(command).await {
                // The driver reloads the slot map meanwhile.
                Err(error) if is_moving(&error) => clock::sleep(pause).await,
                answer => return answer,
            }
        }
        self.ask_once(command).await
    }

    async fn ask_once(&mut self, command: &Cmd) -> RedisResult<Value> {
        let answer = self.driver.req_packed_command(command).await;
        match answer.and_then(Value::extract_error) {
            Err(error) if error.kind() == ServerErrorKind::Ask.into() => {
                self.follow_ask(error, command).await
            }
            answer => answer,
        }
    }

    /// Follows an ASK redirect to the slot's new node, which the driver may not know yet.
    async fn follow_ask(&self, asked: RedisError, command: &Cmd) -> RedisResult<Value> {
        let next = asked.redirect_node().and_then(|(node, _)| address(node));
        let Some(next) = next else { return Err(asked) };
        match self.nodes.connect(&next).await {
            Ok(node) => node.ask_importing(command).await,
            Err(_) => Err(asked),
        }
    }

    pub(super) async fn subscribe(&mut self, channel: &str) -> RedisResult<()> {
        self.driver.subscribe(channel).await
    }
}

fn is_moving(error: &RedisError) -> bool {
    let kinds = [ServerErrorKind::Moved, ServerErrorKind::TryAgain];
    kinds.into_iter().any(|kind| error.kind() == kind.into())
}

fn address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    Some(Address { host: host.to_owned(), port: port.parse().ok()? })
}

/// The distinct masters in an answer to CLUSTER SLOTS: `[[first, last, [host, port, ...], replicas...], ...]`. `host`
/// is the default.
pub(super) fn masters(slots: &Value, host: &str) -> Vec<Address> {
    let Value::Array(slots) = slots else { return Vec::new() };
    let master = |slot: &Value| {
        let Value::Array(parts) = slot else { return None };
        let Value::Array(node) = parts.get(2)? else { return None };
        let named: Option<String> = FromRedisValue::from_redis_value(node.first()?.clone()).ok()?;
        let port = FromRedisValue::from_redis_value(node.get(1)?.clone()).ok()?;
        let host = named.filter(|named| !named.is_empty()).unwrap_or_else(|| host.to_owned());
        Some(Address { host, port })
    };
    let mut masters: Vec<_> = slots.iter().filter_map(master).collect();
    masters.sort();
    masters.dedup();
    masters
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    #[test]
    fn each_master_is_found_once_by_the_name_that_it_prefers() {
        let range = |first, host, port| {
            let node = |host, port| Value::Array(vec![host, Value::Int(port), text("id")]);
            let replica = node(text("replica"), 1);
            Value::Array(vec![Value::Int(first), Value::Int(first + 9), node(host, port), replica])
        };
        let ranges = vec![
            range(0, text("b.example"), 7),
            range(10, text("::1"), 7),
            range(20, text("b.example"), 7),
            range(30, Value::Nil, 8),
        ];
        let found = masters(&Value::Array(ranges), "a");
        let expected = [("::1", 7), ("a", 8), ("b.example", 7)];
        assert_eq!(found, expected.map(|(host, port)| Address { host: host.to_owned(), port }));
    }

    #[test]
    fn the_new_node_of_a_slot_is_read_from_its_redirect() {
        assert_eq!(address("10.0.0.1:7"), Some(Address { host: "10.0.0.1".to_owned(), port: 7 }));
        assert_eq!(address("::1:7"), Some(Address { host: "::1".to_owned(), port: 7 }));
        assert_eq!(address("nonsense"), None);
    }
}
