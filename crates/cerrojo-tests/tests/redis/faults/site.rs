//! The environment of one test.

use std::{io, time::Duration};

use cerrojo::{ApproximateGuard, Locker, Result, backend::redis::Redis};
use cerrojo_testbed::{Proxy, RedisBuilder, RedisServer};
use cerrojo_tests::{
    Outcome, connected, eventually,
    faults::{Breakable, FaultSite, OneServer, redis},
    test,
};
use libtest_mimic::Trial;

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

impl FaultSite for Site {
    type Backend = Redis;
    type Shared = ();

    const ANSWERS_BEFORE_RELEASE: usize = 1;
    const ANSWERS_BEFORE_BREAK: usize = 1;

    fn test<W: Future<Output = Outcome>>(
        (): &(),
        name: &str,
        proof: impl FnOnce(Self) -> W + Send + 'static,
    ) -> Trial {
        test(name, async || proof(Self::start()?).await)
    }

    fn proxies(&self) -> Vec<&Proxy> {
        vec![&self.proxy]
    }

    async fn by_proxy(&self, limit: Duration) -> Outcome<Redis> {
        let url = self.url(&format!("call_limit_ms={}", limit.as_millis()));
        Ok(connected(|| Redis::connect(&url)).await?)
    }

    async fn past_proxy(&self) -> Outcome<Redis> {
        let url = format!("redis://{}", self.server.address());
        Ok(connected(|| Redis::connect(&url)).await?)
    }

    async fn arrive(&self) -> Outcome {
        let before = redis::calls(&self.server, "evalsha")?;
        self.proxy.heal()?;
        eventually("the late request", || Ok(redis::calls(&self.server, "evalsha")? > before)).await
    }

    async fn left(&self) -> Outcome<Vec<Duration>> {
        Ok(vec![redis::left(&self.server)?])
    }
}

impl OneServer for Site {
    const SHORT_TTL_MS: u64 = 2_000;
    const SILENT_TTL_MS: u64 = 5_000;
    const PRUNES: bool = false;

    async fn on_own_server() -> Outcome<Self> {
        Ok(Self::start()?)
    }

    fn server(&self) -> &dyn Breakable {
        &self.server
    }

    fn token_of(_: &ApproximateGuard) -> Option<u64> {
        None
    }

    async fn until_one_waits(&self) -> Outcome {
        eventually("a waiter", || self.has_key("cerrojo:{a}:line")).await
    }
}

/// A locker with a connection of its own.
pub(crate) async fn connect(url: &str) -> Result<Locks> {
    connected(|| Redis::connect(url)).await.map(Locker::new)
}
