//! One private API server on an etcd of its own, and its options.

use std::{
    collections::BTreeMap,
    fs, io,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    front_door::FrontDoor,
    pod::KubePod,
    users::{KubeUser, Users, new_file},
};
use crate::{
    backup::Backup,
    certificates::Certificates,
    daemon::{Daemon, LIMIT},
    etcd::EtcdServer,
    http::Request,
    need::{KUBE_APISERVER, KUBE_SCHEDULER, KUBECTL, timeout},
    port::Port,
    sweeper::temporary_folder,
    time::await_that,
};

/// A private `kube-apiserver` with RBAC, on 127.0.0.1, killed with its etcd when dropped.
///
/// There is no controller manager: no pod is made, nothing collects garbage, and a deleted namespace stays `Terminating`.
#[derive(Debug)]
pub struct KubeCluster {
    /// Declared first, so that the process is killed before its etcd and its files go.
    daemon: Daemon,
    etcd: EtcdServer,
    front_door: FrontDoor,
    port: Port,
    flags: Vec<String>,
    users: Users,
    certificates: Certificates,
    folder: TempDir,
}

impl KubeCluster {
    /// The programs that a cluster and a [scheduler](crate::KubeScheduler) need, for [`need`](crate::need).
    pub const PROGRAMS: &[&str] = &[KUBE_APISERVER, KUBE_SCHEDULER, KUBECTL, "etcd", "etcdctl"];

    /// The path of `kubectl`.
    pub const KUBECTL: &str = KUBECTL;

    /// Starts a cluster without further options.
    ///
    /// # Errors
    ///
    /// As [`KubeBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// A builder for setting options before the start.
    #[must_use]
    pub fn builder() -> KubeBuilder {
        KubeBuilder::default()
    }

    /// The API server's port for TLS, the same over restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// A port at which the API server speaks plain HTTP/1.1, so that a [`Relay`](crate::Relay) can stand in front of it. It adds
    /// no credential. While the server is down, it accepts connections and closes them.
    #[must_use]
    pub fn plain_port(&self) -> u16 {
        self.front_door.port
    }

    /// The file of the authority that signed the server's certificate, for `localhost` and 127.0.0.1.
    #[must_use]
    pub fn authority(&self) -> PathBuf {
        self.certificates.authority()
    }

    /// The bearer token of [the admin](KubeUser::Admin).
    #[must_use]
    pub fn admin_token(&self) -> &str {
        &self.users.admin_token
    }

    /// The API server's process id, if it runs.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.daemon.id()
    }

    /// The cluster's etcd, to freeze, kill or restart it. After a restart, call [`await_ready`](Self::await_ready).
    #[must_use]
    pub fn etcd(&self) -> &EtcdServer {
        &self.etcd
    }

    /// All that the API server has logged so far.
    ///
    /// # Errors
    ///
    /// When the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("log"))?).into_owned())
    }

    /// Sends a request as the admin, and returns the status and the body of the answer. A body that is not JSON becomes a
    /// string. `Value::Null` sends no body, and the body of a `PATCH` is a merge patch.
    ///
    /// # Errors
    ///
    /// When no whole answer comes within a minute.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> io::Result<(u16, Value)> {
        self.request_as(self.admin_token(), method, path, body)
    }

    /// As [`request`](Self::request), with this bearer token.
    ///
    /// # Errors
    ///
    /// As [`request`](Self::request).
    pub fn request_as(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> io::Result<(u16, Value)> {
        let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into() };
        let response = Request { body, ..Request::new(method, path) }
            .with_header("authorization", &format!("Bearer {token}"))
            .with_header("content-type", &format!("application/{kind}"))
            .send(self.plain_port())?;
        if response.status() == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "no answer of the API server",
            ));
        }
        let content = response.content()?;
        let text = |_| String::from_utf8_lossy(&content).into();
        Ok((response.status(), serde_json::from_slice(&content).unwrap_or_else(text)))
    }

    /// Waits until a `GET` with this token gets this status. A change of rights takes effect a moment after it is made, and the
    /// server remembers a good token for 10 s.
    ///
    /// # Errors
    ///
    /// When that does not happen within a minute.
    pub fn await_status(&self, token: &str, path: &str, status: u16) -> io::Result<()> {
        await_that(&format!("{status} for {path}"), LIMIT, || {
            expect(status, self.request_as(token, "GET", path, &Value::Null)?).map(|_| Some(()))
        })
    }

    /// Runs `kubectl` as the admin, and returns its output without the last newline.
    ///
    /// # Errors
    ///
    /// When `kubectl` fails, with its message, or takes more than a minute.
    pub fn kubectl(&self, words: &[&str]) -> io::Result<String> {
        self.run_kubectl(words, Stdio::null())
    }

    /// As [`kubectl`](Self::kubectl), with this standard input.
    ///
    /// # Errors
    ///
    /// As [`kubectl`](Self::kubectl).
    pub fn kubectl_with_input(&self, words: &[&str], input: &str) -> io::Result<String> {
        let input = new_file(self.folder.path(), "input-", input)?;
        self.run_kubectl(words, fs::File::open(input)?.into())
    }

    fn run_kubectl(&self, words: &[&str], input: Stdio) -> io::Result<String> {
        let mut command = timeout();
        command.arg(LIMIT.as_secs().to_string()).arg(KUBECTL).args(words).stdin(input);
        command.env_clear().env("HOME", self.folder.path()).env("KUBECONFIG", self.path("admin"));
        let output = command.output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("kubectl: {}: {}", output.status, errors.trim_end())))
    }

    /// Creates a namespace, and returns its name. The name is random, so it is also new after a restore.
    ///
    /// # Errors
    ///
    /// When the server does not create it.
    pub fn namespace(&self) -> io::Result<String> {
        let wanted = json!({ "metadata": { "generateName": "test-" } });
        let made = expect(201, self.request("POST", "/api/v1/namespaces", &wanted)?)?;
        text_at(&made, "/metadata/name")
    }

    /// Writes a kubeconfig, which lasts as long as the cluster. `port` is [the server's](Self::port), or that of a
    /// [`Proxy`](crate::Proxy) in front of it.
    ///
    /// # Errors
    ///
    /// When the file cannot be written, or the user has too many groups.
    pub fn kubeconfig(
        &self,
        user: KubeUser<'_>,
        port: u16,
        namespace: &str,
    ) -> io::Result<PathBuf> {
        let text = self.users.kubeconfig(user, (port, &self.authority()), namespace)?;
        new_file(self.folder.path(), "kubeconfig-", &text)
    }

    /// A client certificate and its key, as PEM, for a user with this name and at most two groups.
    ///
    /// # Errors
    ///
    /// When there are more groups.
    pub fn certificate(&self, name: &str, groups: &[&str]) -> io::Result<(String, String)> {
        self.users.certificate(name, groups)
    }

    /// A new token of this service account, which is created if it is missing.
    ///
    /// # Errors
    ///
    /// When the server refuses, as it does for a lifetime of less than 10 minutes.
    pub fn token(&self, namespace: &str, account: &str, lifetime: Duration) -> io::Result<String> {
        self.request_token(namespace, account, &json!({ "expirationSeconds": lifetime.as_secs() }))
    }

    /// As [`token`](Self::token), but bound to this Secret, which is created if it is missing. At most 10 s after the Secret is
    /// deleted, the token gets 401: see [`await_status`](Self::await_status).
    ///
    /// # Errors
    ///
    /// As [`token`](Self::token).
    pub fn bound_token(
        &self,
        namespace: &str,
        account: &str,
        lifetime: Duration,
        secret: &str,
    ) -> io::Result<String> {
        self.provide(&format!("/api/v1/namespaces/{namespace}/secrets"), secret)?;
        let spec = json!({
            "expirationSeconds": lifetime.as_secs(),
            "boundObjectRef": { "apiVersion": "v1", "kind": "Secret", "name": secret },
        });
        self.request_token(namespace, account, &spec)
    }

    fn request_token(&self, namespace: &str, account: &str, spec: &Value) -> io::Result<String> {
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.provide(&accounts, account)?;
        let path = format!("{accounts}/{account}/token");
        let made = expect(201, self.request("POST", &path, &json!({ "spec": spec }))?)?;
        text_at(&made, "/status/token")
    }

    /// Creates an object that has only a name, unless it exists.
    fn provide(&self, collection: &str, name: &str) -> io::Result<()> {
        match self.request("POST", collection, &json!({ "metadata": { "name": name } }))? {
            (409, _) => Ok(()),
            answer => expect(201, answer).map(drop),
        }
    }

    /// What a pod in this namespace is given, with this token.
    ///
    /// # Errors
    ///
    /// When a file cannot be written.
    pub fn in_pod(&self, namespace: &str, token: &str) -> io::Result<KubePod> {
        KubePod::new(self.port(), &self.authority(), namespace, token)
    }

    /// How many requests for the Leases of this namespace the server has received so far, by user and verb. It counts also those
    /// that it refused, unless it did not know the user. A watch counts once.
    ///
    /// # Errors
    ///
    /// When the cluster was started without [`KubeBuilder::audit`].
    pub fn lease_requests(&self, namespace: &str) -> io::Result<BTreeMap<(String, String), u64>> {
        let log = fs::read(self.path("audit.log")).map_err(|error| {
            io::Error::new(error.kind(), format!("no audit log: {error}; see `KubeBuilder::audit`"))
        })?;
        let mut counts = BTreeMap::new();
        // The server may be in the midst of the last line.
        let lines = log.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        for line in lines {
            let event: Value = serde_json::from_slice(line)?;
            if event.pointer("/objectRef/namespace").is_some_and(|found| found == namespace) {
                let key = (text_at(&event, "/user/username")?, text_at(&event, "/verb")?);
                *counts.entry(key).or_default() += 1;
            }
        }
        Ok(counts)
    }

    /// Stops the API server with SIGSTOP; returns once it stands still.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn freeze(&self) -> io::Result<()> {
        self.daemon.freeze()
    }

    /// Lets the API server run on.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn thaw(&self) -> io::Result<()> {
        self.daemon.thaw()
    }

    /// Kills the API server with SIGKILL, also when it is frozen.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn kill(&self) -> io::Result<()> {
        self.daemon.kill()
    }

    /// Kills the API server if it runs, and starts it with the same port and credentials. Returns once it is ready.
    ///
    /// # Errors
    ///
    /// As [`KubeBuilder::start`].
    pub fn restart(&self) -> io::Result<()> {
        self.kill()?;
        let log = fs::File::options().create(true).append(true).open(self.path("log"))?;
        let mut command = Command::new(KUBE_APISERVER);
        command.env_clear().args(&self.flags).stderr(log).current_dir(self.folder.path());
        self.daemon.spawn(&mut command).map_err(|error| {
            let help = "`cargo xtask test` installs it by `micromamba`";
            io::Error::new(error.kind(), format!("kube-apiserver: {error}; {help}"))
        })?;
        self.await_ready()
    }

    /// Waits until the API server is ready, and reads from its etcd.
    ///
    /// # Errors
    ///
    /// When it ends, or is not ready within a minute; the error shows its log.
    pub fn await_ready(&self) -> io::Result<()> {
        let get = |path| expect(200, self.request("GET", path, &Value::Null)?);
        // The server has a connection to etcd for each kind of object, and each comes back at its own time.
        let paths = [
            "/readyz",
            "/api/v1/namespaces/default",
            "/apis/coordination.k8s.io/v1/namespaces/default/leases?limit=1",
        ];
        let is_ready = || paths.into_iter().try_for_each(|path| get(path).map(drop)).map(|()| true);
        self.daemon.await_answer("a ready API server", is_ready).map_err(|error| {
            io::Error::new(error.kind(), format!("{error}\n{}", self.log().unwrap_or_default()))
        })
    }

    /// Saves a snapshot of etcd.
    ///
    /// # Errors
    ///
    /// When etcd does not answer.
    pub fn back_up(&self) -> io::Result<Backup> {
        self.etcd.back_up()
    }

    /// Kills both servers, and starts them from the snapshot without raising its revision. So resource versions go on from where
    /// they were at the backup, but the API server uses a few for itself when it starts.
    ///
    /// # Errors
    ///
    /// When the snapshot cannot be restored, or as [`KubeBuilder::start`].
    pub fn restore(&self, backup: &Backup) -> io::Result<()> {
        self.kill()?;
        self.etcd.kill()?;
        self.etcd.replace_data(backup)?;
        self.etcd.restart()?;
        self.restart()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// The body of an answer that must have this status.
fn expect(wanted: u16, (status, body): (u16, Value)) -> io::Result<Value> {
    if status == wanted { Ok(body) } else { Err(io::Error::other(format!("{status}: {body}"))) }
}

fn text_at(object: &Value, pointer: &str) -> io::Result<String> {
    let missing = || io::Error::new(io::ErrorKind::InvalidData, format!("no {pointer}: {object}"));
    object.pointer(pointer).and_then(Value::as_str).map(str::to_owned).ok_or_else(missing)
}

/// The files are in the server's folder. No API group is turned off: the start would take as long, since it mostly waits for
/// the server's own polls. The watch cache stays on, since clients meet it in real clusters.
const FLAGS: [&str; 12] = [
    "--bind-address=127.0.0.1",
    // A loopback address may be advertised only if no endpoints are published.
    "--advertise-address=127.0.0.1",
    "--endpoint-reconciler-type=none",
    "--service-cluster-ip-range=10.0.0.0/24",
    "--authorization-mode=RBAC",
    "--anonymous-auth=false",
    "--profiling=false",
    "--client-ca-file=clients.pem",
    "--token-auth-file=tokens.csv",
    "--service-account-issuer=https://127.0.0.1",
    "--service-account-key-file=accounts.pub",
    "--service-account-signing-key-file=accounts.key",
];

/// One line for each request. It is written before the request is served, so whoever has an answer finds it counted.
const AUDIT_POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [ResponseStarted, ResponseComplete, Panic]
rules:
- level: Metadata
  resources: [{group: coordination.k8s.io, resources: [leases]}]
";

/// The options of a cluster that is not started yet. The builder can be used more than once.
#[derive(Clone, Debug, Default)]
pub struct KubeBuilder {
    flags: Vec<String>,
}

impl KubeBuilder {
    /// Sets a flag of `kube-apiserver`, such as `max-requests-inflight`.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        self.flags.push(format!("--{name}={value}"));
        self
    }

    /// Keeps the audit log that [`KubeCluster::lease_requests`] reads.
    #[must_use]
    pub fn audit(self) -> Self {
        // By default the server would begin a new file after 100 MB.
        self.option("audit-log-maxsize", "100000")
            .option("audit-log-path", "audit.log")
            .option("audit-policy-file", "audit.yaml")
    }

    /// Starts etcd and the API server, and waits until that is ready. etcd is [fast](crate::EtcdBuilder::fast).
    ///
    /// # Errors
    ///
    /// When a program is missing, ends, or is not ready in time; the error shows its log.
    pub fn start(&self) -> io::Result<KubeCluster> {
        let (folder, certificates) = (temporary_folder("testbed-kube-")?, Certificates::new()?);
        fs::write(folder.path().join("audit.yaml"), AUDIT_POLICY)?;
        let (etcd, port) = (EtcdServer::builder().fast().start()?, Port::reserve()?);
        let (users, authority) = (Users::new(folder.path())?, certificates.authority());
        let admin = users.kubeconfig(KubeUser::Admin, (port.number(), &authority), "default")?;
        fs::write(folder.path().join("admin"), admin)?;
        let own = [
            format!("--etcd-servers=http://{}", etcd.address()),
            format!("--secure-port={}", port.number()),
            format!("--tls-cert-file={}", certificates.server().display()),
            format!("--tls-private-key-file={}", certificates.server_key().display()),
        ];
        let cluster = KubeCluster {
            daemon: Daemon::default(),
            etcd,
            front_door: FrontDoor::open(port.number(), &authority)?,
            port,
            flags: [&FLAGS.map(String::from)[..], &own, &self.flags].concat(),
            users,
            certificates,
            folder,
        };
        cluster.restart().map(|()| cluster)
    }
}
