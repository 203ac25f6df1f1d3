//! What all requests share.

use std::time::Duration;

use cerrojo::clock;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::Access, events::Events, grants::Grants, job_meters::JobMeters, limits::Limiter, meters,
    owners::Owners, renewals::Renewals, store::Store,
};

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct State {
    /// The host name and address, by which people tell this server from the others.
    pub(crate) name: String,
    pub(crate) store: Store,
    pub(crate) access: Access,
    pub(crate) limiter: Limiter,
    pub(crate) grants: Grants,
    pub(crate) owners: Owners,
    pub(crate) renewals: Renewals,
    pub(crate) events: Events,
    pub(crate) job_meters: JobMeters,
    pub(crate) prometheus: PrometheusHandle,
    pub(crate) stopping: CancellationToken,
    /// The connections, and the work that must end before the server does.
    pub(crate) tasks: TaskTracker,
}

impl State {
    pub(crate) async fn sweep_forever(&self) {
        loop {
            clock::sleep(SWEEP_INTERVAL).await;
            self.grants.sweep();
            self.limiter.sweep();
            self.prometheus.run_upkeep();
        }
    }

    /// The metrics, in the text format of Prometheus.
    pub(crate) fn metrics(&self) -> String {
        let locks = u32::try_from(self.grants.count()).unwrap_or(u32::MAX);
        metrics::gauge!(meters::LOCKS).set(locks);
        metrics::gauge!(meters::CONNECTIONS).set(self.limiter.connections.get());
        metrics::gauge!(meters::OPEN_REQUESTS).set(self.limiter.requests.get());
        self.prometheus.render()
    }
}
