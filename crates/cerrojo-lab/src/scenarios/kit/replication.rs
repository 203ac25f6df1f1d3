//! A Redis replica whose link can be cut.

use std::io;

use cerrojo_testbed::{Proxy, RedisServer};

/// Returns once the replica has its copy. The primary's changes pass the proxy towards its client.
pub(crate) fn replicate_by_proxy(
    replica: &RedisServer,
    primary: &RedisServer,
) -> io::Result<Proxy> {
    let link = Proxy::start(primary.port())?;
    replica.command(&["REPLICAOF", "127.0.0.1", &link.port().to_string()])?;
    replica.await_sync(primary)?;
    Ok(link)
}
