//! The set-ups of Redis: one server each, started when the first test wants it, with a prefix and a proxy for each test.

use std::sync::Arc;

use cerrojo::{
    OwnerId, Result,
    backend::redis::Redis,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{Certificates, Proxy, RedisCluster, RedisServer, Sentinels, Shared};
use cerrojo_tests::suite::{Namespace, Suite, broken};

/// All that docs/backends/redis.md asks for.
const RIGHTS: &str = "on >p%40ss resetchannels ~c* &c* +@connection +select +eval +evalsha +subscribe +publish +get +set +del +exists +pexpire \
                      +pttl +zadd +zrange +zrank +zscore +zrem +hset +hget +hdel +time +scan +info +wait";

/// Which servers, and how they are reached.
#[derive(Clone, Copy, Debug)]
enum SetUp {
    Plain,
    /// With a user who may do no more than is needed.
    Tls,
    Cluster,
    Sentinel,
}

/// A server that stands still for less is not replaced: no test here is about that, and the machine is busy.
const STANDSTILL_MS: &str = "60000";

fn tell_all(servers: &[RedisServer], command: &[&str]) -> std::io::Result<()> {
    servers.iter().try_for_each(|server| server.command(command).map(drop))
}

/// The running servers of a set-up.
enum Servers {
    One(Box<RedisServer>),
    Tls(Box<RedisServer>, Certificates),
    Cluster(Box<RedisCluster>),
    Sentinel(Box<Sentinels>),
}

#[derive(Clone)]
struct RedisHarness {
    set_up: SetUp,
    /// Stopped with the last test.
    servers: Arc<Shared<Servers>>,
}

pub(crate) fn set_ups() -> Suite {
    let on = |set_up| RedisHarness { set_up, servers: Arc::default() };
    Suite::new(&on(SetUp::Plain), &["redis-server"])
        .variant(&on(SetUp::Cluster))
        .variant(&on(SetUp::Tls))
        .variant(&on(SetUp::Sentinel))
}

impl Servers {
    fn start(set_up: SetUp) -> std::io::Result<Self> {
        Ok(match set_up {
            SetUp::Plain => Self::One(Box::new(RedisServer::start()?)),
            SetUp::Cluster => {
                let cluster = RedisCluster::start()?;
                tell_all(
                    cluster.nodes(),
                    &["CONFIG", "SET", "cluster-node-timeout", STANDSTILL_MS],
                )?;
                Self::Cluster(Box::new(cluster))
            }
            SetUp::Sentinel => {
                let sentinels = Sentinels::start()?;
                let patience =
                    ["SENTINEL", "SET", Sentinels::NAME, "down-after-milliseconds", STANDSTILL_MS];
                tell_all(sentinels.sentinels(), &patience)?;
                Self::Sentinel(Box::new(sentinels))
            }
            SetUp::Tls => {
                let certificates = Certificates::new()?;
                let rights = RIGHTS.replace("%40", "@");
                let server = RedisServer::builder()
                    .mutual_tls(&certificates)
                    .user("default", "off")
                    .user("locker", &rights);
                Self::Tls(Box::new(server.start()?), certificates)
            }
        })
    }

    /// The URL of a part of its own, and the proxy that it leads through, if one can.
    fn reached(&self) -> std::io::Result<(String, Vec<Arc<Proxy>>)> {
        let prefix = format!("prefix=c{}", OwnerId::random().to_hex());
        let addresses = |servers: &[RedisServer]| {
            servers.iter().map(RedisServer::address).collect::<Vec<_>>().join(",")
        };
        Ok(match self {
            Self::One(server) => {
                let proxy = Proxy::start(server.port())?;
                (format!("redis://{}?{prefix}", proxy.address()), vec![Arc::new(proxy)])
            }
            Self::Tls(server, certificates) => {
                let proxy = Proxy::start(server.port())?;
                let url = format!(
                    "rediss://locker:p%40ss@localhost:{}?{prefix}&ca={}&cert={}&key={}",
                    proxy.port(),
                    certificates.authority().display(),
                    certificates.client().display(),
                    certificates.client_key().display(),
                );
                (url, vec![Arc::new(proxy)])
            }
            Self::Cluster(cluster) => {
                (format!("redis+cluster://{}?{prefix}", addresses(cluster.nodes())), Vec::new())
            }
            Self::Sentinel(sentinels) => {
                let addresses = addresses(sentinels.sentinels());
                (format!("redis+sentinel://{addresses}/{}?{prefix}", Sentinels::NAME), Vec::new())
            }
        })
    }
}

impl Harness for RedisHarness {
    type Backend = Redis;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        match self.set_up {
            SetUp::Plain => "redis",
            SetUp::Tls => "redis+tls",
            SetUp::Cluster => "redis+cluster",
            SetUp::Sentinel => "redis+sentinel",
        }
        .to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        let can = Capabilities::none()
            .with(Capability::Fifo)
            .with(Capability::Processes)
            .with(Capability::ListsWaiters)
            .with(Capability::Explains)
            .with(Capability::Jobs)
            .with(Capability::Push)
            .with(Capability::PromisesStand)
            .with(Capability::OutlivesRuntime)
            .with(Capability::NamesHolder)
            .with(Capability::Readers)
            .with(Capability::Permits);
        match self.set_up {
            // Servers that are found by their own addresses cannot be reached through a proxy.
            SetUp::Cluster => can.with_descriptors_max(8),
            SetUp::Sentinel => can,
            SetUp::Plain | SetUp::Tls => can.with(Capability::Sever),
        }
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let servers = self.servers.get_or_start(|| Servers::start(self.set_up)).map_err(broken)?;
        let (url, proxies) = servers.reached().map_err(broken)?;
        Ok(Namespace::new(self.clone(), url, proxies))
    }

    async fn open(&self, url: &str) -> Result<Redis> {
        Redis::connect(url).await
    }
}
