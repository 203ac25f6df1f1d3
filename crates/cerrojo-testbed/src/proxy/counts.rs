//! The traffic that a proxy has seen.

/// Which way bytes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server: requests.
    ToServer,
    /// From the server to the client: replies.
    ToClient,
}

/// The traffic in one direction so far, over all connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bytes {
    /// Bytes that reached the proxy.
    pub arrived: u64,
    /// Bytes that it passed on.
    pub passed: u64,
}

/// A proxy's connections and traffic so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Connections that clients made.
    pub connections_seen: u64,
    /// Those that are open now.
    pub connections_open: u64,
    /// Requests.
    pub to_server: Bytes,
    /// Replies.
    pub to_client: Bytes,
}
