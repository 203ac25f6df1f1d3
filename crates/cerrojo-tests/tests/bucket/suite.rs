//! The set-ups of the conformance suite. The main one is Google's server, since the others are too slow for a crowd beside
//! other tests. It does not limit the rate of writes here: a case with 100 writes to one name would take minutes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cerrojo::{
    Result,
    backend::bucket::{Bucket, Builder},
    conformance::{Capabilities, Capability, Harness, Instance, Severed},
};
use cerrojo_testbed::{BucketServer, Cloud, Proxy, Shared, temporary_folder};
use cerrojo_tests::{
    connected, millis,
    suite::{Namespace, Suite, broken},
};
use object_store::{
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use tempfile::TempDir;

use crate::site::{builder, clouds};

/// A waiter's longest pause. With the default of 5 s the cases would mostly wait.
const POLL: Duration = Duration::from_millis(400);

pub(crate) fn set_ups() -> Suite {
    let on = |place| BucketHarness { place, server: Arc::default() };
    let suite = Suite::new(&on(Place::Cloud(Cloud::Google)), &[])
        .variant(&on(Place::Folder))
        .variant(&on(Place::Memory));
    // The needs add up, so the servers that need `micromamba` come last.
    [Cloud::Azure, Cloud::Moto, Cloud::S3, Cloud::SeaweedFs]
        .into_iter()
        .filter(|cloud| clouds().any(|tested| tested == *cloud))
        .fold(suite, |suite, cloud| {
            suite.further_variants_need(cloud.program()).variant(&on(Place::Cloud(cloud)))
        })
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Memory,
    Folder,
    Cloud(Cloud),
}

#[derive(Clone)]
struct BucketHarness {
    place: Place,
    server: Arc<Shared<BucketServer>>,
}

enum BucketInstance {
    Memory(Arc<ThrottledStore<InMemory>>),
    AtUrl { namespace: Namespace<BucketHarness>, _folder: Option<TempDir> },
}

impl Harness for BucketHarness {
    type Backend = Bucket;
    type Instance = BucketInstance;

    fn name(&self) -> String {
        match self.place {
            Place::Memory => "in-memory".to_owned(),
            Place::Folder => "file".to_owned(),
            Place::Cloud(cloud) => cloud.to_string(),
        }
    }

    /// A bucket lacks `Push`.
    fn capabilities(&self) -> Capabilities {
        use Capability::*;
        let always = [
            Fenced,
            NamesHolder,
            PromisesStand,
            OutlivesRuntime,
            Readers,
            Permits,
            Explains,
            Jobs,
            Fifo,
            ListsWaiters,
        ];
        let processes = (self.place != Place::Memory).then_some(Processes);
        let sever = (self.place != Place::Folder).then_some(Sever);
        // Two clients, each with 32 connections in use or idle and as many being made. The proxy has two ends of each, the server one.
        let none = Capabilities::none().with_descriptors_max(2 * 64 * 4);
        // On a busy machine a server answers a few hundred requests a second, and a thousand waiters want theirs.
        let is_slow = matches!(self.place, Place::Cloud(_));
        let none = if is_slow { none.with_releases_max(100) } else { none };
        always.into_iter().chain(processes).chain(sever).fold(none, Capabilities::with)
    }

    async fn fresh(&self) -> Result<BucketInstance> {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let (url, proxies, folder) = match self.place {
            Place::Memory => {
                let memory =
                    Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
                in_memory(&memory).init().await?;
                return Ok(BucketInstance::Memory(memory));
            }
            Place::Folder => {
                let folder = temporary_folder("bucket-").map_err(broken)?;
                (format!("file://{}", folder.path().display()), Vec::new(), Some(folder))
            }
            Place::Cloud(cloud) => {
                let server =
                    self.server.get_or_start(|| BucketServer::start(cloud)).map_err(broken)?;
                let proxy = Proxy::start(server.port()).map_err(broken)?;
                let prefix = format!("case-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
                (cloud.url(proxy.port(), &prefix), vec![Arc::new(proxy)], None)
            }
        };
        let namespace = Namespace::new(self.clone(), url.clone(), proxies);
        connected(|| builder(&url).init()).await?;
        Ok(BucketInstance::AtUrl { namespace, _folder: folder })
    }

    async fn open(&self, url: &str) -> Result<Bucket> {
        connected(|| builder(url).poll(POLL).connect()).await
    }
}

fn in_memory(memory: &Arc<ThrottledStore<InMemory>>) -> Builder {
    Bucket::from_client(Arc::<ThrottledStore<_>>::clone(memory), "app").poll(millis(100))
}

impl Instance for BucketInstance {
    type Backend = Bucket;

    async fn connect(&self) -> Result<Bucket> {
        match self {
            Self::Memory(memory) => in_memory(memory).connect().await,
            Self::AtUrl { namespace, .. } => namespace.connect().await,
        }
    }

    fn url(&self) -> Option<String> {
        match self {
            Self::Memory(_) => None,
            Self::AtUrl { namespace, .. } => namespace.url(),
        }
    }

    fn sever(&self) -> Option<Severed> {
        match self {
            Self::Memory(memory) => {
                let hour = Duration::from_secs(3_600);
                memory.config_mut(|waits| {
                    (waits.wait_get_per_call, waits.wait_put_per_call) = (hour, hour);
                });
                Some(Severed::new(Heals(Arc::clone(memory))))
            }
            Self::AtUrl { namespace, .. } => namespace.sever(),
        }
    }
}

struct Heals(Arc<ThrottledStore<InMemory>>);

impl Drop for Heals {
    fn drop(&mut self) {
        self.0.config_mut(|waits| *waits = ThrottleConfig::default());
    }
}
