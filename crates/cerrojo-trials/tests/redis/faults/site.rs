//! The environment of one trial.

use std::io;

use cerrojo::{Locker, Result, backend::redis::Redis};
use cerrojo_testbed::{Proxy, RedisBuilder, RedisServer};
use cerrojo_trials::{Outcome, connected};

pub(crate) type Locks = Locker<Redis>;

/// A server behind a proxy.
pub(crate) struct Site {
    pub(crate) server: RedisServer,
    pub(crate) proxy: Proxy,
}

impl Site {
    pub(crate) fn start() -> io::Result<Self> {
        Self::of(&RedisServer::builder())
    }

    pub(crate) fn of(builder: &RedisBuilder) -> io::Result<Self> {
        let server = builder.start()?;
        let proxy = Proxy::start(server.port())?;
        Ok(Self { server, proxy })
    }

    /// Through the proxy, with these options.
    pub(crate) fn url(&self, options: &str) -> String {
        format!("redis://{}?{options}", self.proxy.address())
    }

    /// A connection of its own.
    pub(crate) async fn locks(&self) -> Result<Locks> {
        connect(&self.url("")).await
    }

    pub(crate) fn has_key(&self, key: &str) -> Outcome<bool> {
        Ok(self.server.command(&["EXISTS", key])? == "1")
    }
}

/// A locker with a connection of its own.
pub(crate) async fn connect(url: &str) -> Result<Locks> {
    connected(|| Redis::connect(url)).await.map(Locker::new)
}
