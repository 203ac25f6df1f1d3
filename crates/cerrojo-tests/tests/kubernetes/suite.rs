//! The set-ups of the conformance suite: TLS with HTTP/2, as in a cluster, and HTTP/1.1, as behind some gateways.

use std::sync::Arc;

use cerrojo::{
    Result,
    backend::kubernetes::Kubernetes,
    conformance::{Capabilities, Capability, Harness},
};
use cerrojo_testbed::{KubeCluster, Proxy, Shared};
use cerrojo_tests::suite::{Namespace, Suite, broken};

use crate::site::{Cluster, open};

pub(crate) fn set_ups() -> Suite {
    let with = |is_http1| KubeHarness { is_http1, cluster: Cluster::shared() };
    Suite::new(&with(false), KubeCluster::PROGRAMS).variant(&with(true))
}

#[derive(Clone)]
struct KubeHarness {
    is_http1: bool,
    cluster: Arc<Shared<Cluster>>,
}

impl Harness for KubeHarness {
    type Backend = Kubernetes;
    type Instance = Namespace<Self>;

    fn name(&self) -> String {
        if self.is_http1 { "kubernetes+http1" } else { "kubernetes" }.to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        use Capability::*;
        let all = [
            Fenced,
            Fifo,
            Processes,
            Sever,
            NamesHolder,
            PromisesStand,
            OutlivesRuntime,
            ListsWaiters,
            Readers,
            Permits,
            Push,
            Explains,
            Jobs,
        ];
        // Over HTTP/1.1, two clients have 32 connections each, and as many being made. The proxy and the front door have two ends of each.
        let descriptors = if self.is_http1 { 2 * 64 * 5 } else { 0 };
        // The server writes a few hundred times a second, and a thousand waiters want theirs.
        let none = Capabilities::none().with_descriptors_max(descriptors).with_releases_max(100);
        all.into_iter().fold(none, Capabilities::with)
    }

    async fn fresh(&self) -> Result<Namespace<Self>> {
        let cluster = self.cluster.get_or_start(Cluster::start).map_err(broken)?;
        let servers = &cluster.servers;
        let port = if self.is_http1 { servers.plain_port() } else { servers.port() };
        let (proxy, namespace) =
            (Proxy::start(port).map_err(broken)?, servers.namespace().map_err(broken)?);
        let mut url = cluster.url(&namespace, &cluster.token, proxy.port()).map_err(broken)?;
        if self.is_http1 {
            url += &format!("&server=http://127.0.0.1:{}", proxy.port());
        }
        Ok(Namespace::new(self.clone(), url, vec![Arc::new(proxy)]))
    }

    async fn open(&self, url: &str) -> Result<Kubernetes> {
        open(url).await
    }
}
