//! Five Redis servers.

use std::{io, time::Duration};

use super::{client, control::Servers, redis::Redis};

/// As in Kleppmann's article.
const NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

/// Returns once the new nodes' grace period is over, which is as long as `ttl_max`.
pub(super) fn start(ttl_max: Duration) -> io::Result<Redis> {
    let nodes = Redis::start(&NAMES, "redlock", format!("?ttl_max_ms={}", ttl_max.as_millis()))?;
    client::await_grant(&nodes.url(&nodes.ports()), ttl_max)?;
    Ok(nodes)
}
