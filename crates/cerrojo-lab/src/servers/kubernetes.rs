//! An API server of Kubernetes on one etcd. Its clients are a service account that may only use the Leases of one namespace.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cerrojo_testbed::{Backup, Fault, KubeCluster, KubeUser, Relay};
use serde_json::{Value, json};

use super::control::{self, Ability, Latest, Servers, Way, no_member, unable};
use crate::{blocking, interrupt, stage::PATIENCE};

const API_SERVER: usize = 0;
const ETCD: usize = 1;

const NAMESPACE: &str = "default";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const ROLE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: lab}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: lab}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lab}
subjects: [{kind: ServiceAccount, namespace: default, name: lab}]
";

/// The API server answers 504 after this time, and a frozen etcd may make the write later. With the default, each client would
/// give up first.
const REQUEST_TIMEOUT: &str = "1s";
/// Clients delete free Leases at once, so that tokens must rise across deletions.
const DELETE_AFTER_MS: u64 = 10;
/// More versions than an API server uses for itself when it starts.
const VERSIONS_LOST_MIN: u64 = 100;

#[derive(Debug)]
pub(super) struct Kubernetes {
    cluster: KubeCluster,
    kubeconfig: PathBuf,
    relay: Relay,
    disowned: Arc<AtomicUsize>,
    copy: Latest<Backup>,
}

impl Kubernetes {
    pub(super) fn start() -> io::Result<Self> {
        let cluster = KubeCluster::builder().option("request-timeout", REQUEST_TIMEOUT).start()?;
        let token = insist(|| cluster.token(NAMESPACE, "lab", Duration::from_secs(86_400)))?;
        insist(|| cluster.kubectl_with_input(&["apply", "--validate=false", "-f", "-"], ROLE))?;
        cluster.await_status(&token, LEASES, 200)?;
        let kubeconfig = cluster.kubeconfig(KubeUser::Token(&token), cluster.port(), NAMESPACE)?;
        let relay = Relay::start(cluster.plain_port())?;
        let store =
            Self { cluster, kubeconfig, relay, disowned: Arc::default(), copy: Latest::none() };
        blocking::await_grant(&store.url(&store.ports()), Duration::ZERO).map(|()| store)
    }

    fn url_at(&self, scheme: &str, port: u16) -> String {
        let (file, server) = (self.kubeconfig.display(), format!("{scheme}://127.0.0.1:{port}"));
        format!("kubernetes://?kubeconfig={file}&server={server}&delete_after_ms={DELETE_AFTER_MS}")
    }
}

/// On a busy machine, the admin's requests can miss [`REQUEST_TIMEOUT`] too.
fn insist<T>(request: impl Fn() -> io::Result<T>) -> io::Result<T> {
    interrupt::await_that("the API server", PATIENCE, || Ok(request().ok())).or_else(|_| request())
}

impl Servers for Kubernetes {
    fn names(&self) -> Vec<String> {
        ["kube-apiserver", "etcd"].map(String::from).into()
    }

    /// The API server's own port, with TLS and HTTP/2, and that of the relay, which is the gateway.
    fn ports(&self) -> Vec<u16> {
        vec![self.cluster.port(), self.relay.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        self.url_at("https", ports.first().copied().unwrap_or(self.cluster.port()))
    }

    fn url_by_gateway(&self, ports: &[u16]) -> Option<String> {
        ports.get(1).map(|port| self.url_at("http", *port))
    }

    fn can(&self, ability: Ability) -> bool {
        matches!(ability, Ability::Disown | Ability::Replace)
    }

    fn await_ready(&self) -> io::Result<()> {
        // The relay would keep all requests of the run.
        drop(self.relay.take_requests());
        self.cluster.await_ready()
    }

    fn tally(&self) -> Option<String> {
        let log = self.cluster.log().ok()?;
        let is_late_write = |line: &&str| {
            ["Timeout or abort while handling", "/leases", "fieldManager=cerrojo"]
                .iter()
                .all(|part| line.contains(part))
        };
        let late = log.lines().filter(is_late_write).count();
        let disowned = self.disowned.load(Ordering::Relaxed);
        Some(format!(
            "writes that timed out or were cut at the API server: {late}; that the relay passed on and answered with 504: {disowned}"
        ))
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        match server {
            API_SERVER => self.cluster.freeze(),
            ETCD => self.cluster.etcd().freeze(),
            _ => Err(no_member(server)),
        }
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        match server {
            API_SERVER => self.cluster.thaw(),
            ETCD => self.cluster.etcd().thaw(),
            _ => Err(no_member(server)),
        }
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        match server {
            API_SERVER => self.cluster.kill(),
            ETCD => self.cluster.etcd().kill(),
            _ => Err(no_member(server)),
        }
    }

    /// An API server that runs is killed, since it would wait for a minute for the watches to end.
    fn restart(&self, server: usize) -> io::Result<()> {
        match server {
            API_SERVER => self.cluster.restart(),
            ETCD => self.cluster.etcd().restart(),
            _ => Err(no_member(server)),
        }
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(unable(Ability::Clock))
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn disown(&self) -> io::Result<()> {
        let disowned = Arc::clone(&self.disowned);
        self.relay.follow(move |request| {
            if request.method == "GET" {
                return Fault::None;
            }
            disowned.fetch_add(1, Ordering::Relaxed);
            Fault::Disowned(504)
        });
        Ok(())
    }

    fn rejoin(&self) -> io::Result<()> {
        self.relay.follow(|_| Fault::None);
        Ok(())
    }

    /// It then uses up some versions, so that a restore certainly sets them back.
    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| self.cluster.back_up())?;
        let latest = || self.cluster.etcd().metric("etcd_debugging_mvcc_current_revision");
        let (wanted, path) =
            (latest()? + VERSIONS_LOST_MIN, format!("/api/v1/namespaces/{NAMESPACE}"));
        interrupt::await_that("versions after the backup", PATIENCE * 3, || {
            let version = latest()?;
            let change = json!({"metadata": {"annotations": {"after": version.to_string()}}});
            self.cluster.request("PATCH", &path, &change)?;
            Ok((version >= wanted).then_some(()))
        })
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        self.copy.restore(|copy| self.cluster.restore(copy))
    }

    fn replace(&self) -> io::Result<()> {
        let path = format!("{LEASES}/cerrojo-store");
        insist(|| match self.cluster.request("DELETE", &path, &Value::Null)? {
            (200 | 404, _) => Ok(()),
            (status, body) => Err(io::Error::other(format!("{status}: {body}"))),
        })
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), [self.cluster.log(), self.cluster.etcd().log()])
    }
}
