//! Five Redis servers.

use std::{io, time::Duration};

use super::{client, control::Servers, redis::Redis};

/// As in Kleppmann's article.
const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

/// Returns once the new nodes' grace period is over.
pub(super) fn start(ttl_max: Duration, grace: Duration) -> io::Result<Redis> {
    let (ttl_max_ms, grace_ms) = (ttl_max.as_millis(), grace.as_millis());
    let options = format!("?ttl_max_ms={ttl_max_ms}&restart_grace_ms={grace_ms}");
    let nodes = Redis::start(&NAMES, "redlock", options)?;
    client::await_grant(&nodes.url(&nodes.ports()), grace)?;
    Ok(nodes)
}
