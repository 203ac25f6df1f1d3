//! Kubeconfigs and exec plugins on a real API server, beside kubectl. The tests of a pod start the command, so they are in the
//! program `stores` of `cerrojo-cli`.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use cerrojo::{ErrorKind, Result, UtcTime, backend::kubernetes::Kubernetes, spi::Lease};
use cerrojo_testbed::KubeCluster;
use cerrojo_tests::{Outcome, check_error, connected, granted, until};
use libtest_mimic::Trial;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::block_in_place;

use crate::site::{Cluster, Site, on, request};

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        Cluster::shared(),
        a_plugin_runs_again_when_its_token_is_refused,
        a_plugin_may_take_longer_than_a_call_at_its_first_run,
        a_plugin_runs_again_before_its_credential_expires,
        files_and_contexts_give_the_user_and_namespace_that_kubectl_has,
        a_client_certificate_of_a_file_or_a_plugin_holds_a_lock,
        a_failing_plugin_is_explained_and_a_later_failure_passes,
    )
}

const EXEC: &str = "client.authentication.k8s.io/v1";
const HOUR: Duration = Duration::from_secs(3_600);

/// A user's machine. Its home is a new folder, and it has no other variable than those given here.
struct Machine<'a> {
    site: &'a Site,
    home: TempDir,
}

impl<'a> Machine<'a> {
    fn at(site: &'a Site) -> Outcome<Self> {
        Ok(Self { site, home: tempfile::tempdir()? })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// A reader sees the old text or the new one.
    fn write(&self, name: &str, text: &str) -> Outcome {
        fs::create_dir_all(self.path(name).parent().unwrap())?;
        fs::write(self.path("unfinished"), text)?;
        Ok(fs::rename(self.path("unfinished"), self.path(name))?)
    }

    fn cluster(&self) -> Value {
        let servers = self.site.servers();
        let server = format!("https://127.0.0.1:{}", servers.port());
        json!({"name": "c", "cluster": {"server": server, "certificate-authority": servers.authority()}})
    }

    /// Writes `~/.kube/config` with this user, in the site's namespace.
    fn log_in_as(&self, user: &Value) -> Outcome {
        let context = json!({"cluster": "c", "user": "u", "namespace": self.site.namespace});
        let config = json!({
            "current-context": "x",
            "contexts": [{"name": "x", "context": context}],
            "clusters": [self.cluster()],
            "users": [{"name": "u", "user": user}],
        });
        self.write(".kube/config", &config.to_string())
    }

    /// The user's plugin counts its runs, runs this script, and prints what [`issue`](Self::issue) has last got.
    fn use_plugin(&self, script: &str) -> Outcome {
        let script = format!("cd; echo >> runs; {script}\ncat credential");
        let exec = json!({"apiVersion": EXEC, "command": "sh", "args": ["-c", script], "interactiveMode": "Never"});
        self.log_in_as(&json!({"exec": exec}))
    }

    fn issue(&self, status: &Value) -> Outcome {
        let credential = json!({"apiVersion": EXEC, "kind": "ExecCredential", "status": status});
        self.write("credential", &credential.to_string())
    }

    fn runs(&self) -> usize {
        fs::read_to_string(self.path("runs")).unwrap_or_default().len()
    }

    /// `files` are those of `KUBECONFIG`.
    fn variables(&self, files: &[&str]) -> Vec<(&'static str, String)> {
        let paths = Vec::from_iter(files.iter().map(|name| self.path(name).display().to_string()));
        let home = self.home.path().display().to_string();
        vec![("HOME", home), ("PATH", "/usr/bin:/bin".to_owned()), ("KUBECONFIG", paths.join(":"))]
    }

    async fn open(&self, files: &[&str], options: &str) -> Result<Kubernetes> {
        let url = format!("kubernetes://{options}");
        connected(|| Kubernetes::builder(&url).variables(self.variables(files)).connect()).await
    }

    async fn client(&self) -> Result<Kubernetes> {
        self.open(&[], "?call_limit_ms=40000").await
    }

    fn kubectl(&self, files: &[&str], words: &[&str]) -> Outcome<String> {
        let mut command = Command::new(KubeCluster::KUBECTL);
        command.env_clear().envs(self.variables(files)).args(words);
        let output = block_in_place(|| command.output())?;
        assert!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// A certificate and its key, for a user who may do everything.
fn certificate(site: &Site) -> Outcome<(String, String)> {
    Ok(site.servers().certificate("ann", &["system:masters"])?)
}

/// No user has a right, so the server's refusal tells whom it has seen, and in which namespace.
async fn files_and_contexts_give_the_user_and_namespace_that_kubectl_has(site: Site) -> Outcome {
    let (machine, servers) = (Machine::at(&site)?, site.servers());
    let token = |account| servers.token(&site.namespace, account, HOUR);
    let (certificate, key) = servers.certificate("carol", &[])?;
    for (name, text) in [("b/token", token("bob")?), ("b/crt", certificate), ("b/key", key)] {
        machine.write(name, &text)?;
    }
    // It has no cluster and no current context.
    let first = format!(
        "contexts:\n- name: one\n  context: {{cluster: c, user: u, namespace: of-first}}\n\
         users:\n- name: u\n  user:\n    token: {}\n",
        token("ann")?
    );
    machine.write("a/config", &first)?;
    let second = json!({
        "current-context": "one",
        "clusters": [machine.cluster()],
        "contexts": [
            {"name": "one", "context": {"cluster": "c", "user": "u", "namespace": "of-second"}},
            {"name": "bare", "context": {"cluster": "c", "user": "certified"}},
            {"name": "arn:aws:eks/x", "context": {"cluster": "c", "user": "masked", "namespace": "far"}},
        ],
        "users": [
            {"name": "u", "user": {"tokenFile": "token"}},
            {"name": "certified", "user": {"client-certificate": "crt", "client-key": "key"}},
            {"name": "masked", "user": {"token": servers.admin_token(), "as": "dave"}},
        ],
    });
    machine.write("b/config", &second.to_string())?;
    // kubectl writes this one itself.
    machine.kubectl(&["current"], &["config", "set", "current-context", "bare"])?;
    machine.log_in_as(&json!({"token": token("home")?}))?;
    let mut seen = Vec::new();
    for (files, context) in [
        (&[][..], ""),
        (&["missing", "a/config", "b/config"], ""),
        (&["b/config", "a/config"], ""),
        (&["current", "a/config", "b/config"], ""),
        (&["current", "b/config"], "arn:aws:eks/x"),
    ] {
        let flag = format!("--context={context}");
        let ask = |words: &[&str]| machine.kubectl(files, &[&[flag.as_str()], words].concat());
        let user = ask(&["auth", "whoami", "-ojsonpath={.status.userInfo.username}"])?;
        let namespace = ask(&["config", "view", "--minify", "-ojsonpath={..namespace}"])?;
        let namespace = if namespace.is_empty() { "default" } else { &namespace };
        let option = if context.is_empty() { String::new() } else { format!("?context={context}") };
        let error = machine.open(files, &option).await.unwrap_err();
        let words = [format!("{user} lacks"), format!("in the namespace {namespace}.")];
        check_error(&error, &[ErrorKind::Invalid], &words.each_ref().map(String::as_str))?;
        seen.push(user.rsplit(':').next().unwrap().to_owned());
    }
    assert_eq!(seen, ["home", "ann", "bob", "carol", "dave"]);
    Ok(())
}

async fn a_client_certificate_of_a_file_or_a_plugin_holds_a_lock(site: Site) -> Outcome {
    let (machine, (certificate, key)) = (Machine::at(&site)?, certificate(&site)?);
    machine.write(".kube/crt", &certificate)?;
    machine.write(".kube/key", &key)?;
    machine.log_in_as(&json!({"client-certificate": "crt", "client-key": "key"}))?;
    granted(&machine.client().await?, &request()).await?.release().await?;
    machine.use_plugin("")?;
    machine.issue(&json!({"clientCertificateData": certificate, "clientKeyData": key}))?;
    granted(&machine.client().await?, &request()).await?.release().await?;
    assert_eq!(machine.runs(), 1);
    Ok(())
}

/// The plugin names no expiry, and the holder does not notice the change.
async fn a_plugin_runs_again_when_its_token_is_refused(site: Site) -> Outcome {
    let (machine, servers) = (Machine::at(&site)?, site.servers());
    let old = servers.bound_token("default", "app", HOUR, &site.namespace)?;
    machine.use_plugin("")?;
    machine.issue(&json!({"token": old}))?;
    let mut lease = granted(&machine.client().await?, &request()).await?;
    machine.issue(&json!({"token": site.cluster.token}))?;
    lease.renew().await?;
    assert_eq!(machine.runs(), 1);
    let secret = format!("/api/v1/namespaces/default/secrets/{}", site.namespace);
    servers.request("DELETE", &secret, &Value::Null)?;
    block_in_place(|| servers.await_status(&old, "/api", 401))?;
    lease.renew().await?;
    lease.release().await?;
    assert_eq!(machine.runs(), 2);
    Ok(())
}

/// The new certificate is that of a user without rights. So the refusal shows that it is used, which takes a new connection.
async fn a_plugin_runs_again_before_its_credential_expires(site: Site) -> Outcome {
    let (machine, (certificate, key)) = (Machine::at(&site)?, certificate(&site)?);
    let end = (UtcTime::now() + Duration::from_secs(30)).to_string();
    machine.use_plugin("")?;
    machine.issue(
        &json!({"clientCertificateData": certificate, "clientKeyData": key, "expirationTimestamp": end}),
    )?;
    let mut lease = granted(&machine.client().await?, &request()).await?;
    let (certificate, key) = site.servers().certificate("successor", &[])?;
    machine.issue(&json!({"clientCertificateData": certificate, "clientKeyData": key}))?;
    until("it is another user", async || match lease.renew().await {
        Ok(_) => Ok(false),
        Err(error) => check_error(&error, &[ErrorKind::Invalid], &["successor"]).map(|()| true),
    })
    .await
}

/// A login in a browser takes that long.
async fn a_plugin_may_take_longer_than_a_call_at_its_first_run(site: Site) -> Outcome {
    let machine = Machine::at(&site)?;
    machine.use_plugin("sleep 6")?;
    machine.issue(&json!({"token": site.cluster.token}))?;
    // A further try would run the plugin again, so it could not help.
    machine.open(&[], "").await.map(drop).map_err(Into::into)
}

async fn a_failing_plugin_is_explained_and_a_later_failure_passes(site: Site) -> Outcome {
    let machine = Machine::at(&site)?;
    machine.use_plugin("if [ -e broken ]; then echo 'please log in' >&2; exit 1; fi")?;
    machine.write("broken", "")?;
    let words = ["the plugin sh", ".kube/config", "please log in"];
    check_error(&machine.client().await.unwrap_err(), &[ErrorKind::Invalid], &words)?;

    fs::remove_file(machine.path("broken"))?;
    machine.issue(&json!({"token": "guessed-wrong"}))?;
    let error = machine.client().await.unwrap_err();
    check_error(&error, &[ErrorKind::Invalid], &["401", "credentials"])?;
    assert!(!format!("{error} {error:?}").contains("guessed-wrong"), "{error}");

    // A credential that has expired is used for a short time, in case this machine's clock is wrong.
    let expired = "2001-01-01T00:00:00Z";
    machine.issue(&json!({"token": site.cluster.token, "expirationTimestamp": expired}))?;
    let mut lease = granted(&machine.open(&[], "").await?, &request()).await?;
    machine.write("broken", "")?;
    let kinds = [ErrorKind::Unavailable, ErrorKind::Indeterminate];
    until("the plugin's failure shows", async || match lease.renew().await {
        Err(error) if error.to_string().contains("please log in") => {
            check_error(&error, &kinds, &[]).map(|()| true)
        }
        _ => Ok(false),
    })
    .await?;
    fs::remove_file(machine.path("broken"))?;
    until("it is renewed again", async || Ok(lease.renew().await.is_ok())).await
}
