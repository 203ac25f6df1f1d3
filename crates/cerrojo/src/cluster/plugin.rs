//! An exec plugin: a program that prints a token or a client certificate. Messages show its errors, but never its output or its
//! arguments.

use std::{
    io,
    path::{self, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::{
    credential::{Credential, bearer},
    document::{self, Fields},
    server::Server,
    tls::{Pem, certified_key},
};
use crate::{
    clock,
    net::{
        credentials::{Issued, REFRESH_LIMIT, Source, passing, time_until},
        program::Running,
        request::{Answer, RequestError},
        url::Parsed,
        variables::Variables,
    },
};

const VERSIONS: [&str; 2] =
    ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
/// Shorter than the cache's limit, so that the error can show what the plugin has asked for.
const RUN_LIMIT: Duration = REFRESH_LIMIT.saturating_sub(Duration::from_secs(1));

pub(super) struct Plugin {
    program: PathBuf,
    arguments: Vec<String>,
    variables: Variables,
    /// The plugin's own variables, which win.
    added: Vec<(String, String)>,
    version: String,
    install_hint: Option<String>,
    /// Where the kubeconfig names the plugin.
    place: String,
    has_worked: AtomicBool,
}

impl Plugin {
    pub(super) fn of(exec: &Fields, server: &Server, variables: &Variables) -> Parsed<Self> {
        let version = exec.required("apiVersion")?.to_owned();
        if !VERSIONS.contains(&version.as_str()) {
            return Err(format!("{} must be {}", exec.field("apiVersion"), VERSIONS.join(" or ")));
        }
        if !matches!(exec.text("interactiveMode")?, None | Some("Never" | "IfAvailable")) {
            let field = exec.field("interactiveMode");
            return Err(format!("{field} must be Never or IfAvailable: a plugin gets no terminal"));
        }
        // A bare name is looked up in `PATH`.
        let command = exec.required("command")?;
        let program = exec.path("command")?.filter(|_| command.contains(path::is_separator));
        let mut added = Vec::new();
        for variable in exec.items("env")? {
            let value = variable.text("value")?.unwrap_or_default();
            added.push((variable.required("name")?.to_owned(), value.to_owned()));
        }
        let cluster = exec.flag("provideClusterInfo")?.then(|| cluster_info(server)).transpose()?;
        let spec = without_nulls(json!({"interactive": false, "cluster": cluster}));
        let info = json!({"apiVersion": version, "kind": "ExecCredential", "spec": spec});
        added.push(("KUBERNETES_EXEC_INFO".to_owned(), info.to_string()));
        Ok(Self {
            program: program.unwrap_or_else(|| command.into()),
            arguments: exec.texts("args")?.into_iter().map(str::to_owned).collect(),
            variables: variables.clone(),
            added,
            version,
            install_hint: exec.text("installHint")?.map(one_line),
            place: exec.place.clone(),
            has_worked: AtomicBool::new(false),
        })
    }

    fn cannot_run(&self, error: &io::Error) -> RequestError {
        self.failure(&match (error.kind(), &self.install_hint) {
            (io::ErrorKind::NotFound, Some(hint)) => format!("was not found: {hint}"),
            (io::ErrorKind::NotFound, None) => "was not found: install it, or correct PATH".into(),
            _ => format!("cannot be run: {error}"),
        })
    }

    /// A plugin that has worked has the right settings, so its failure may pass.
    fn failure(&self, what: &str) -> RequestError {
        let text = format!("the plugin {} in {} {what}", self.program.display(), self.place);
        match self.has_worked.load(Ordering::Relaxed) {
            true => passing(text),
            false => RequestError::invalid(text),
        }
    }

    fn read(&self, output: &[u8]) -> Parsed<Issued<Credential>> {
        let output = document::parse(output).unwrap_or_default();
        let output = Fields::of(output, "its output".to_owned(), &self.program).unwrap_or_default();
        if output.get("apiVersion").is_none_or(|version| *version != self.version) {
            return Err(format!("its output is no ExecCredential of {}", self.version));
        }
        let status = output.inner("status", "its `status`".to_owned())?;
        let pem = |name| Parsed::Ok(Pem::of(status.field(name), status.required(name)?.into()));
        let certificate = match status.get("clientCertificateData").or(status.get("clientKeyData"))
        {
            Some(_) => Some(certified_key(&pem("clientCertificateData")?, &pem("clientKeyData")?)?),
            None => None,
        };
        let token = status.text("token")?.map(|token| bearer(token, &status.field("token")));
        if token.is_none() && certificate.is_none() {
            return Err("its `status` has neither a token nor a certificate".to_owned());
        }
        let end = status.text("expirationTimestamp")?.map(|end| {
            let wrong = || format!("{} is not RFC 3339", status.field("expirationTimestamp"));
            timestamp(end).ok_or_else(wrong)
        });
        let credential = Credential { authorization: token.transpose()?, certificate };
        Ok(Issued { credential, lifetime: end.transpose()?.map(time_until) })
    }
}

impl Source for Plugin {
    type Credential = Credential;

    /// Many plugins print the same token until it ends, so an earlier start would only run them more often.
    const EARLY: Duration = Duration::from_secs(60);

    async fn issue(&self) -> Answer<Issued<Credential>> {
        let mut command = Command::new(&self.program);
        self.variables.give_to(&mut command);
        command.args(&self.arguments).envs(self.added.iter().cloned());
        let (mut running, errors) =
            Running::start_with_errors(command).map_err(|error| self.cannot_run(&error))?;
        let ended = clock::within(RUN_LIMIT, running.finish()).await;
        drop(running);
        let what = match ended {
            Ok(Ok((status, output))) if status.success() => match self.read(&output) {
                Ok(issued) => return Ok(issued),
                Err(why) => format!("printed no credentials: {why}"),
            },
            Ok(Ok((status, _))) => format!("has failed ({status})"),
            Ok(Err(error)) => return Err(self.cannot_run(&error)),
            Err(_) => format!("did not end within {RUN_LIMIT:?}"),
        };
        Err(self.failure(&match one_line(&errors.text().await).as_str() {
            "" => format!("{what}; try kubectl, which can also ask you to log in"),
            errors => format!("{what}; it said: {errors}"),
        }))
    }

    fn note_refresh(&self) {
        self.has_worked.store(true, Ordering::Relaxed);
    }
}

/// What `provideClusterInfo` tells a plugin.
fn cluster_info(server: &Server) -> Parsed<Value> {
    let trust = server.trust.as_ref();
    let authorities = trust.and_then(|it| it.authorities.as_ref()).map(Pem::read).transpose()?;
    Ok(without_nulls(json!({
        "server": server.url,
        "tls-server-name": trust.and_then(|it| it.name.as_ref()),
        "insecure-skip-tls-verify": trust.and_then(|it| it.is_insecure.then_some(true)),
        "certificate-authority-data": authorities.map(|pem| BASE64_STANDARD.encode(pem)),
        "proxy-url": server.proxy.as_ref().and_then(|it| it.given.as_ref()),
        "config": server.for_plugins,
    })))
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// Somebody else's text, without line breaks and without what would control a terminal.
fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// An RFC 3339 time as a Unix timestamp. `humantime` knows no zone but UTC.
fn timestamp(text: &str) -> Option<u64> {
    let (local, zone) = text.split_at_checked(text.rfind(['Z', '+', '-'])?)?;
    let east_secs = match zone.split_once(':') {
        None if zone == "Z" => 0,
        None => return None,
        Some((hours, minutes)) => {
            let (hours, minutes) = (hours.parse::<i8>().ok()?, minutes.parse::<u8>().ok()?);
            let sign = if zone.starts_with('-') { -1 } else { 1 };
            i64::from(hours) * 3_600 + sign * i64::from(minutes) * 60
        }
    };
    let local = humantime::parse_rfc3339(&format!("{local}Z")).ok()?;
    Some(local.duration_since(UNIX_EPOCH).ok()?.as_secs().saturating_add_signed(-east_secs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::document::tests::fields, net::request::Cause};

    fn plugin(yaml: &str) -> Parsed<Plugin> {
        let cluster = fields(
            "{server: 'https://api', certificate-authority-data: Y2E=,\n \
              extensions: [{name: client.authentication.k8s.io/exec, extension: {a: 1}}]}",
        );
        let variables = Variables::of([("OUTER", "outer"), ("BOTH", "outer")]);
        let server = Server::of(&cluster, None, &Fields::default(), &variables)?;
        Plugin::of(&fields(&format!("apiVersion: {}\n{yaml}", VERSIONS[0])), &server, &variables)
    }

    fn output(status: &Value) -> String {
        json!({"apiVersion": VERSIONS[0], "kind": "ExecCredential", "status": status}).to_string()
    }

    #[test]
    fn only_a_command_with_a_slash_starts_at_the_kubeconfigs_folder() {
        assert_eq!(plugin("command: aws\nenv: null").unwrap().program, PathBuf::from("aws"));
        assert_eq!(plugin("command: ./aws").unwrap().program, PathBuf::from("folder/aws"));
        assert!(plugin("command: a\ninteractiveMode: Always").err().unwrap().contains("terminal"));
    }

    #[test]
    fn a_plugin_learns_of_the_cluster_only_if_it_asks() {
        let spec = |yaml| {
            let info = plugin(yaml).unwrap().added.pop().unwrap().1;
            serde_json::from_str::<Value>(&info).unwrap()["spec"].clone()
        };
        assert_eq!(spec("command: a"), json!({"interactive": false}));
        assert_eq!(
            spec("command: a\nprovideClusterInfo: true")["cluster"],
            json!({"server": "https://api", "certificate-authority-data": "Y2E=", "config": {"a": 1}})
        );
    }

    #[test]
    fn wrong_output_is_refused_and_not_shown() {
        for (output, wanted) in [
            ("hush".to_owned(), "no ExecCredential"),
            (output(&json!({"token": "hush"})).replace("/v1", "/v1beta1"), "no ExecCredential"),
            (output(&json!({})), "neither"),
            (output(&json!({"clientKeyData": "hush"})), "no `clientCertificateData`"),
            (output(&json!({"token": "hush\nhush"})), "line break"),
            (output(&json!({"token": "hush", "expirationTimestamp": "hush"})), "RFC 3339"),
        ] {
            let error = plugin("command: a").unwrap().read(output.as_bytes()).err().unwrap();
            assert!(error.contains(wanted) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn an_expiry_may_be_in_any_zone() {
        for time in ["00:00:00Z", "00:00:00.5+00:00", "05:30:00+05:30"] {
            assert_eq!(timestamp(&format!("1970-01-02T{time}")), Some(86_400), "{time}");
        }
        assert_eq!(timestamp("1970-01-01T20:30:00-03:30"), Some(86_400));
        assert_eq!(timestamp("1970-01-02T00:00:00"), None);
    }

    #[tokio::test]
    async fn a_missing_plugin_shows_its_hint() {
        let plugin = plugin("command: ./missing\ninstallHint: \"Get it\\nthere\"").unwrap();
        let error = plugin.issue().await.err().unwrap();
        assert_eq!(error.cause, Cause::Invalid);
        assert!(error.to_string().ends_with("was not found: Get it there"), "{error}");
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn a_plugin_gets_its_variables_and_a_failure_shows_only_its_errors() {
        let shell = |script: &str| {
            let env = "[{name: BOTH, value: own}]";
            plugin(&format!("command: sh\nenv: {env}\nargs: {}", json!(["-c", script]))).unwrap()
        };
        let printed = output(&json!({"token": "'$OUTER-$BOTH'"}));
        let issued = shell(&format!("echo '{printed}'")).issue().await.unwrap();
        assert_eq!(issued.credential.authorization.unwrap(), "Bearer outer-own");
        let failing = shell("echo hush; seq 100000 >&2; echo log in >&2; exit 3");
        let error = failing.issue().await.err().unwrap().to_string();
        assert!(error.ends_with("100000 log in") && !error.contains("hush"), "{error}");
        failing.note_refresh();
        assert_ne!(failing.issue().await.err().unwrap().cause, Cause::Invalid);
    }
}
