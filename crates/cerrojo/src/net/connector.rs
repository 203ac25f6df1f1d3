//! TCP connections for the stores that speak HTTP.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;

/// Lets the kernel detect a dead host or a broken network.
pub(crate) fn connector(limit: Duration) -> HttpConnector {
    let mut connector = HttpConnector::new();
    let idle = limit.max(Duration::from_secs(1));
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(limit));
    connector.set_keepalive(Some(idle));
    connector.set_keepalive_interval(Some(idle));
    connector.set_keepalive_retries(Some(2));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(idle));
    connector
}
