//! The server's own metrics. `docs/server/operations.md` lists them.

use std::time::Duration;

use cerrojo::Result;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::settings::invalid;

const REQUESTS: &str = "cerrojo_server_requests_total";
const REQUEST_SECONDS: &str = "cerrojo_server_request_seconds";
const REFUSED: &str = "cerrojo_server_refused_total";
const RELOADS: &str = "cerrojo_server_reloads_total";
const STORE_UP: &str = "cerrojo_server_store_up";
pub(crate) const CONNECTIONS: &str = "cerrojo_server_connections";
pub(crate) const OPEN_REQUESTS: &str = "cerrojo_server_open_requests";
pub(crate) const LOCKS: &str = "cerrojo_server_locks";

const BUCKETS_SECONDS: [f64; 14] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 60.0, 600.0, 3600.0];

/// Installs the recorder of this process.
pub(crate) fn install() -> Result<PrometheusHandle> {
    let builder = PrometheusBuilder::new().set_buckets(&BUCKETS_SECONDS);
    let handle = builder.and_then(PrometheusBuilder::install_recorder);
    let handle = handle.map_err(|error| invalid(format!("cannot record metrics: {error}")))?;
    describe_library();
    describe_server();
    // An alert on a counter misses its first step unless the counter starts at 0.
    for limit in ["rate", "waits", "client_locks", "locks", "requests", "connections"] {
        counter!(REFUSED, "limit" => limit).absolute(0);
    }
    for file in ["tokens", "tls", "store"] {
        counter!(RELOADS, "file" => file, "outcome" => "failed").absolute(0);
    }
    Ok(handle)
}

fn describe_library() {
    use cerrojo::watched;
    describe_counter!(watched::ACQUISITIONS, "Finished acquisitions.");
    describe_histogram!(watched::WAIT, "Time from the start of an acquisition to its result.");
    describe_gauge!(watched::WAITERS, "Pending acquisitions.");
    describe_histogram!(watched::HOLD, "Time for which a connection has held a lock.");
    describe_counter!(watched::RENEWALS_FAILED, "Failed renewals of holds.");
    describe_counter!(watched::AT_RISK, "Holds that became at risk.");
    describe_counter!(watched::LOST, "Lost holds.");
}

fn describe_server() {
    describe_counter!(REQUESTS, "Finished requests.");
    describe_histogram!(REQUEST_SECONDS, "Time until the answer starts.");
    describe_counter!(REFUSED, "Refusals by a limit.");
    describe_counter!(RELOADS, "Changed files.");
    describe_gauge!(STORE_UP, "1 if the store answered the last check.");
    describe_gauge!(CONNECTIONS, "Open connections.");
    describe_gauge!(OPEN_REQUESTS, "Open requests, with waits, holds and event streams.");
    describe_gauge!(LOCKS, "Leases that were granted or renewed here, and have not ended.");
}

pub(crate) fn answered(request: &'static str, outcome: &'static str, elapsed: Duration) {
    counter!(REQUESTS, "request" => request, "outcome" => outcome).increment(1);
    histogram!(REQUEST_SECONDS, "request" => request).record(elapsed);
}

pub(crate) fn refused(limit: &'static str) {
    counter!(REFUSED, "limit" => limit).increment(1);
}

pub(crate) fn reloaded(file: &'static str, outcome: &'static str) {
    counter!(RELOADS, "file" => file, "outcome" => outcome).increment(1);
}

pub(crate) fn store_checked(outcome: &Result<()>) {
    gauge!(STORE_UP).set(u8::from(outcome.is_ok()));
}
