//! A store on each cloud, with one client behind a relay and others beside it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use cerrojo::{
    Locker, StoreId, Ttl,
    backend::bucket::{Bucket, Builder},
    fence::{PresentedGrant, object::FencedObject},
    spi::{Acquired, Backend, Request},
};
use cerrojo_testbed::{BucketServer, Cloud, HttpServer, Relay, Shared, need};
use cerrojo_tests::{Outcome, bounded, connected, is_long, millis, runtime, ttl};
use libtest_mimic::Trial;

pub(crate) const JOB: &str = "job";

/// Each server is started by the first test that needs it.
pub(crate) struct Servers(Vec<(Cloud, Arc<Shared<BucketServer>>)>);

impl Default for Servers {
    fn default() -> Self {
        Self(clouds().map(|cloud| (cloud, Arc::default())).collect())
    }
}

/// The servers that this run tests.
pub(crate) fn clouds() -> impl Iterator<Item = Cloud> {
    Cloud::ALL.into_iter().chain(Cloud::LONG.into_iter().filter(|_| is_long()))
}

impl Servers {
    /// The proof on each of these clouds, in a store of its own. In the long form, `Cloud::S3` means each server for S3.
    pub(crate) fn on<W: Future<Output = Outcome> + 'static>(
        &self,
        clouds: &[Cloud],
        name: &str,
        proof: fn(Site) -> W,
    ) -> Vec<Trial> {
        let is_meant = |cloud: &Cloud| {
            clouds.contains(cloud) || Cloud::LONG.contains(cloud) && clouds.contains(&Cloud::S3)
        };
        let meant: Vec<_> = self::clouds().filter(is_meant).collect();
        self.on_just(&meant, name, proof)
    }

    /// One test of the proof on each of exactly these servers, in the long form too.
    pub(crate) fn on_just<W: Future<Output = Outcome> + 'static>(
        &self,
        clouds: &[Cloud],
        name: &str,
        proof: fn(Site) -> W,
    ) -> Vec<Trial> {
        let test = |(cloud, shared): &(Cloud, Arc<Shared<BucketServer>>)| {
            let (cloud, shared) = (*cloud, Arc::clone(shared));
            let run = move || {
                let server = shared.get_or_start(|| BucketServer::start(cloud))?;
                runtime().block_on(bounded(async { proof(Site::on(server).await?).await }))
            };
            Trial::test(format!("{cloud}::{name}"), run)
                .with_ignored_flag(need(cloud.program()).is_ignored())
        };
        self.0.iter().filter(|(cloud, _)| clouds.contains(cloud)).map(test).collect()
    }
}

/// The tests of these proofs, each named as its function.
macro_rules! on {
    ($servers:expr, just $clouds:expr, $($proof:ident),+ $(,)?) => {
        [$($servers.on_just(&$clouds, stringify!($proof), $proof)),+].into_iter().flatten()
    };
    ($servers:expr, $clouds:expr, $($proof:ident),+ $(,)?) => {
        [$($servers.on(&$clouds, stringify!($proof), $proof)),+].into_iter().flatten()
    };
}
pub(crate) use on;

pub(crate) struct Site {
    pub(crate) server: Arc<BucketServer>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) prefix: String,
    _gateway: Option<HttpServer>,
}

impl Site {
    pub(crate) async fn on(server: Arc<BucketServer>) -> Outcome<Self> {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let prefix = format!("test-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let site =
            Self { relay: Relay::start(server.port())?.into(), server, prefix, _gateway: None };
        connected(|| builder(&site.server.url(&site.prefix)).init()).await?;
        Ok(site)
    }

    /// Behind the relay, S3 now takes any signature.
    pub(crate) fn unchecked(self) -> Outcome<Self> {
        let gateway = self.server.gateway()?;
        Ok(Self { relay: Relay::start(gateway.port())?.into(), _gateway: Some(gateway), ..self })
    }

    /// The URL of a path below the prefix, through the relay.
    pub(crate) fn relayed_url(&self, below: &str) -> String {
        self.server.cloud().url(self.relay.port(), &format!("{}{below}", self.prefix))
    }

    /// A client whose requests the relay sees. Its calls have time for any busy machine.
    pub(crate) async fn relayed(&self) -> Outcome<Bucket> {
        let client = patient(&self.relayed_url("")).connect().await?;
        self.methods();
        Ok(client)
    }

    pub(crate) async fn direct(&self) -> Outcome<Bucket> {
        Ok(patient(&self.server.url(&self.prefix)).connect().await?)
    }

    pub(crate) async fn locker(&self) -> Outcome<Locker<Bucket>> {
        Ok(Locker::new(self.direct().await?))
    }

    /// One fenced object: through the relay, and past it.
    pub(crate) fn object(&self) -> Outcome<[FencedObject; 2]> {
        let direct = self.server.url(&format!("{}/value", self.prefix));
        let [relayed, direct] = [self.relayed_url("/value"), direct]
            .map(|url| FencedObject::at_with(&url, Cloud::variables()));
        Ok([relayed?, direct?])
    }

    /// The methods of the relay's requests since the last call.
    pub(crate) fn methods(&self) -> String {
        self.relay
            .take_requests()
            .into_iter()
            .map(|request| request.method)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// A builder with the testbed's credentials, and never this machine's.
pub(crate) fn builder(url: &str) -> Builder {
    Bucket::builder(url).variables(Cloud::variables())
}

pub(crate) fn patient(url: &str) -> Builder {
    builder(&format!("{url}&call_limit_ms=40000")).poll(millis(100))
}

/// One try, with a TTL that does not end during a test.
pub(crate) fn request() -> Request {
    request_for(ttl(600_000))
}

pub(crate) fn request_for(ttl: Ttl) -> Request {
    Request::new(JOB.parse().unwrap(), ttl)
}

pub(crate) async fn is_refused(client: &Bucket) -> Outcome<bool> {
    Ok(matches!(client.acquire(&request()).await?, Acquired::Refused(_)))
}

pub(crate) fn grant(token: u64) -> PresentedGrant {
    PresentedGrant { token: token.try_into().unwrap(), store: StoreId::from_bytes([7; 16]) }
}
