//! A namespace of its own for each test, with one client behind a relay and others beside it.

use std::{
    io,
    sync::{Arc, LazyLock, Mutex, Weak},
    time::Duration,
};

use cerrojo::{
    Locker, Result, Ttl,
    backend::kubernetes::Kubernetes,
    spi::{Acquired, Backend, Request},
};
use cerrojo_testbed::{KubeCluster, KubeUser, Relay, Shared, need};
use cerrojo_tests::{Outcome, connected, test_on, ttl};
use libtest_mimic::Trial;
use serde_json::{Value, json};

pub(crate) const JOB: &str = "job";
/// Those of the Role in `deploy/kubernetes`.
pub(crate) const VERBS: &[&str] = &["get", "list", "watch", "create", "update", "delete"];
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// A cluster, and a service account that may use the Leases of each namespace. Unlike the admin, it has to queue for the server.
pub(crate) struct Cluster {
    pub(crate) servers: KubeCluster,
    pub(crate) token: String,
}

impl Cluster {
    pub(crate) fn start() -> io::Result<Self> {
        let servers = KubeCluster::start()?;
        let token = account_with(&servers, "app", VERBS)?;
        Ok(Self { servers, token })
    }

    /// The cluster of all tests that break nothing. It runs while one of them is still to end.
    pub(crate) fn shared() -> Arc<Shared<Self>> {
        static SHARED: LazyLock<Mutex<Weak<Shared<Cluster>>>> = LazyLock::new(Mutex::default);
        let mut known = SHARED.lock().unwrap();
        let shared = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&shared);
        shared
    }

    /// The URL of a store, for the account with this token, by way of this port.
    pub(crate) fn url(&self, namespace: &str, token: &str, port: u16) -> io::Result<String> {
        let file = self.servers.kubeconfig(KubeUser::Token(token), port, namespace)?;
        Ok(format!("kubernetes://?kubeconfig={}", file.display()))
    }
}

/// Makes a service account with these rights on all Leases, `get` among them, and returns its token.
pub(crate) fn account_with(
    servers: &KubeCluster,
    name: &str,
    verbs: &[&str],
) -> io::Result<String> {
    let token = servers.token("default", name, Duration::from_secs(86_400))?;
    let rule =
        json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs});
    let role = json!({"metadata": {"name": name}, "rules": [rule]});
    let binding = json!({
        "metadata": {"name": name},
        "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}],
    });
    servers.request("POST", &format!("{RBAC}/clusterroles"), &role)?;
    servers.request("POST", &format!("{RBAC}/clusterrolebindings"), &binding)?;
    servers.await_status(&token, &(leases_of("default") + "/none"), 404)?;
    Ok(token)
}

fn leases_of(namespace: &str) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")
}

/// A test in a new namespace of this cluster.
pub(crate) fn in_namespace<W: Future<Output = Outcome> + 'static>(
    cluster: &Arc<Shared<Cluster>>,
    name: &str,
    proof: fn(Site) -> W,
) -> Trial {
    let proof = async move |cluster| proof(Site::on(cluster)?).await;
    let is_ignored = KubeCluster::PROGRAMS.iter().any(|program| need(program).is_ignored());
    test_on(cluster, name, Cluster::start, proof).with_ignored_flag(is_ignored)
}

/// The tests of these proofs, each named as its function. `$cluster` is evaluated for each.
macro_rules! on {
    ($cluster:expr, $($proof:ident),+ $(,)?) => {
        vec![$($crate::site::in_namespace(&$cluster, stringify!($proof), $proof)),+]
    };
}
pub(crate) use on;

pub(crate) struct Site {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) namespace: String,
    pub(crate) relay: Relay,
    /// Over TLS and HTTP/2.
    pub(crate) url: String,
}

impl Site {
    fn on(cluster: Arc<Cluster>) -> Outcome<Self> {
        let servers = &cluster.servers;
        let (namespace, relay) = (servers.namespace()?, Relay::start(servers.plain_port())?);
        let url = cluster.url(&namespace, &cluster.token, servers.port())?;
        Ok(Self { cluster, namespace, relay, url })
    }

    pub(crate) fn servers(&self) -> &KubeCluster {
        &self.cluster.servers
    }

    /// A client with these further options. Its calls have time for any busy machine.
    pub(crate) async fn client(&self, options: &str) -> Outcome<Kubernetes> {
        Ok(open(&format!("{}&call_limit_ms=40000{options}", self.url)).await?)
    }

    pub(crate) async fn direct(&self) -> Outcome<Kubernetes> {
        self.client("").await
    }

    pub(crate) async fn locker(&self) -> Outcome<Locker<Kubernetes>> {
        Ok(Locker::new(self.direct().await?))
    }

    /// The option for a client whose requests the relay sees.
    pub(crate) fn by_relay(&self) -> String {
        format!("&server=http://127.0.0.1:{}", self.relay.port())
    }

    pub(crate) async fn relayed(&self) -> Outcome<Kubernetes> {
        let client = self.client(&self.by_relay()).await?;
        self.methods();
        Ok(client)
    }

    /// The methods of the relay's requests since the last call.
    pub(crate) fn methods(&self) -> String {
        let requests = self.relay.take_requests().into_iter();
        let methods = requests.map(|it| if it.is_watch() { "WATCH".to_owned() } else { it.method });
        methods.collect::<Vec<_>>().join(" ")
    }

    /// A request of the admin for one Lease, or with the empty name for all.
    pub(crate) fn ask(&self, method: &str, lease: &str, body: &Value) -> Outcome<Value> {
        let path = format!("{}/{lease}", leases_of(&self.namespace));
        match self.servers().request(method, &path, body)? {
            (200 | 201, answer) => Ok(answer),
            refused => Err(format!("{method} {path}: {refused:?}").into()),
        }
    }

    /// The Leases of all locks.
    pub(crate) fn leases(&self) -> Outcome<Vec<Value>> {
        let all = self.ask("GET", "?labelSelector=cerrojo/kind%3Dlock", &Value::Null)?;
        Ok(all["items"].as_array().cloned().unwrap_or_default())
    }

    /// The name of the Lease of the only lock.
    pub(crate) fn lease_name(&self) -> Outcome<String> {
        match &self.leases()?[..] {
            [lease] => Ok(lease["metadata"]["name"].as_str().unwrap().to_owned()),
            others => Err(format!("not one Lease: {others:?}").into()),
        }
    }

    pub(crate) fn delete_lease(&self) -> Outcome {
        self.ask("DELETE", &self.lease_name()?, &Value::Null).map(drop)
    }
}

/// Connects without this machine's variables, so that it never finds another cluster.
pub(crate) async fn open(url: &str) -> Result<Kubernetes> {
    connected(|| Kubernetes::builder(url).variables([("", ""); 0]).connect()).await
}

/// One try, with a TTL that does not end during a test.
pub(crate) fn request() -> Request {
    request_for(ttl(600_000))
}

pub(crate) fn request_for(ttl: Ttl) -> Request {
    Request::new(JOB.parse().unwrap(), ttl)
}

pub(crate) async fn is_refused(client: &Kubernetes) -> Outcome<bool> {
    Ok(matches!(client.acquire(&request()).await?, Acquired::Refused(_)))
}
