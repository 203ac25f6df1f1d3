//! The six requests for the Leases of one namespace, and what a refusal means. The caller sets the time limit.

use std::{collections::HashMap, time::Duration};

use hyper::{Method, StatusCode, body::Bytes};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;

use super::object::{Lease, MANAGER};
use crate::{
    clock::Instant,
    cluster::client::{Client, Lines, Reply},
    net::request::{Answer, Cause, RequestError},
    runtime::{flag::Flag, mutex::Mutex},
    values::shown::{Shown, shell_word},
};

const PAGE_MAX: usize = 500;
/// A longer `Retry-After` is cut to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
const MESSAGE_CHARS_MAX: usize = 500;

pub(super) struct Api {
    pub(super) client: Client,
    pub(super) namespace: String,
    /// The server gives up when we do. Its own limit is a minute.
    timeout_ms: u128,
    /// The server has answered as Kubernetes, with these credentials.
    has_answered: Flag,
    /// Until when the server has asked for no request, by the name of the Lease. A list has the empty name.
    pauses: Mutex<HashMap<String, Instant>>,
}

#[derive(Deserialize)]
pub(super) struct List {
    #[serde(default)]
    pub(super) items: Option<Vec<Lease>>,
    pub(super) metadata: ListMetadata,
}

#[derive(Deserialize)]
pub(super) struct ListMetadata {
    #[serde(default, rename = "continue")]
    pub(super) next: String,
}

/// The body of a refusal.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    message: String,
    details: Details,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    kind: String,
}

impl Api {
    pub(super) fn new(client: Client, namespace: String, call_limit: Duration) -> Self {
        let (has_answered, pauses) = Default::default();
        Self { client, namespace, timeout_ms: call_limit.as_millis(), has_answered, pauses }
    }

    /// The Lease and the server's time. The request names no version, so etcd answers and no cache.
    pub(super) async fn get(&self, name: &str) -> Answer<(Option<Lease>, Option<u64>)> {
        let reply = self.send("get", name, "", None).await?;
        Ok((reply.status.is_success().then(|| parsed(&reply)).transpose()?, reply.now_secs))
    }

    /// Creates the Lease, or replaces the version that it names.
    pub(super) async fn write(&self, lease: &Lease) -> Answer<Lease> {
        let is_new = lease.preconditions().0.is_empty();
        let verb = if is_new { "create" } else { "update" };
        let body = serde_json::to_vec(lease).map_err(|error| error.to_string())?;
        let query = format!("&fieldManager={MANAGER}");
        parsed(&found(self.send(verb, lease.name(), &query, Some(body.into())).await?)?)
    }

    pub(super) async fn delete(&self, lease: &Lease) -> Answer<()> {
        let (uid, version) = lease.preconditions();
        let body = json!({"preconditions": {"uid": uid, "resourceVersion": version}}).to_string();
        found(self.send("delete", lease.name(), "", Some(body.into())).await?).map(drop)
    }

    /// One page. `next` is empty, or comes from the page before.
    pub(super) async fn list(&self, selector: &str, next: &str) -> Answer<List> {
        let next = utf8_percent_encode(next, NON_ALPHANUMERIC);
        let query = format!("&labelSelector={selector}&limit={PAGE_MAX}&continue={next}");
        parsed(&found(self.send("list", "", &query, None).await?)?)
    }

    /// The events of a watch. With version 0 it starts with the state in the server's cache. Without a version it would wait until that
    /// cache is current, and fail with an etcd that does not report its progress.
    pub(super) async fn watch(&self, selector: &str, length: Duration) -> Answer<Lines> {
        let (path, secs) = (self.path(""), length.as_secs());
        let path = format!(
            "{path}?watch=true&resourceVersion=0&labelSelector={selector}&timeoutSeconds={secs}"
        );
        match self.client.stream(&path).await? {
            Ok(lines) => Ok(lines),
            Err(reply) => Err(self.refusal("watch", &reply, self.is_starting(&reply).await)),
        }
    }

    fn path(&self, name: &str) -> String {
        let slash = if name.is_empty() { "" } else { "/" };
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases{slash}{name}", self.namespace)
    }

    /// The reply is a success, or says that the Lease is missing.
    async fn send(
        &self,
        verb: &str,
        name: &str,
        query: &str,
        body: Option<Bytes>,
    ) -> Answer<Reply> {
        let pause = self.pauses.lock().get(name).map_or(Duration::ZERO, |until| until.remaining());
        if !pause.is_zero() {
            let text = "the API server is overloaded, and has asked for a pause";
            return Err(RequestError::new(Cause::RateLimited, text).retry_after(pause));
        }
        let (method, path) = match verb {
            "create" => (Method::POST, self.path("")),
            "update" => (Method::PUT, self.path(name)),
            "delete" => (Method::DELETE, self.path(name)),
            _ => (Method::GET, self.path(name)),
        };
        let path = format!("{path}?timeout={}ms{query}", self.timeout_ms);
        let mut reply = self.client.send(method.clone(), &path, body.clone()).await?;
        let is_starting = self.is_starting(&reply).await;
        if reply.status == StatusCode::FORBIDDEN && !is_starting {
            // It may have become ready just now.
            reply = self.client.send(method, &path, body).await?;
        }
        let is_missing =
            reply.status == StatusCode::NOT_FOUND && status_of(&reply).details.kind == "leases";
        if reply.status.is_success() || is_missing {
            self.has_answered.set();
            return Ok(reply);
        }
        if let Some(pause) = retry_after(&reply) {
            let mut pauses = self.pauses.lock();
            pauses.retain(|_, until| !until.remaining().is_zero());
            pauses.insert(name.to_owned(), Instant::now() + pause);
        }
        Err(self.refusal(verb, &reply, is_starting))
    }

    /// A server that starts answers 403 until it has read the Roles.
    async fn is_starting(&self, reply: &Reply) -> bool {
        let is_ready = async || {
            self.client
                .send(Method::GET, "/readyz", None)
                .await
                .is_ok_and(|it| it.status.is_success())
        };
        reply.status == StatusCode::FORBIDDEN && !is_ready().await
    }

    fn refusal(&self, verb: &str, reply: &Reply, is_starting: bool) -> RequestError {
        let (Status { message, details }, status) = (status_of(reply), reply.status);
        let said = match message.chars().take(MESSAGE_CHARS_MAX).collect::<String>() {
            message if message.is_empty() => format!("the server answers {status}"),
            message => format!("the API server answers {}: {}", status.as_u16(), Shown(&message)),
        };
        // What has worked before is no mistake in the settings. The request was not made.
        let lasting = |is_passing| if is_passing { Cause::Unreachable } else { Cause::Invalid };
        let (cause, text) = match status.as_u16() {
            409 => return RequestError::conflict(),
            401 => (
                lasting(self.has_answered.is_set()),
                format!("{said}; check the credentials of the kubeconfig or the pod"),
            ),
            403 => (lasting(is_starting), self.missing_right(verb, &message).unwrap_or(said)),
            404 if details.kind == "namespaces" => {
                (Cause::Invalid, format!("{said}; create it, or name another one in the URL"))
            }
            429 => (Cause::RateLimited, said),
            408 | 410 | 500.. => (Cause::Overloaded, said),
            404 if self.has_answered.is_set() => (Cause::Overloaded, said),
            404 => {
                (Cause::Foreign, format!("{said}; check that it is an API server of Kubernetes"))
            }
            _ => (Cause::Invalid, said),
        };
        RequestError::new(cause, text).retry_after(retry_after(reply).unwrap_or_default())
    }

    /// `None` if the 403 has another reason, such as a quota, a webhook, or a namespace that is being deleted.
    fn missing_right(&self, verb: &str, message: &str) -> Option<String> {
        let user = message
            .split_once("User \"")?
            .1
            .split_once(&format!("\" cannot {verb} resource \"leases\""))?
            .0;
        let (user, namespace) = (Shown(user).to_string(), &self.namespace);
        let slug: String =
            user.rsplit(':').next()?.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        // The user may have a Role `cerrojo` already, with too few verbs.
        Some(format!(
            "{user} lacks the right to `{verb}` Leases in the namespace {namespace}. This Role gives all that Cerrojo needs: \
             kubectl -n {namespace} create role cerrojo-leases --resource=leases.coordination.k8s.io --verb=get,list,watch,create,update,delete; \
             kubectl -n {namespace} create rolebinding cerrojo-{slug} --role=cerrojo-leases --user={}",
            shell_word(&user)
        ))
    }
}

fn retry_after(reply: &Reply) -> Option<Duration> {
    reply.retry_after.map(|pause| pause.min(RETRY_AFTER_MAX))
}

fn status_of(reply: &Reply) -> Status {
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

/// For a change, a missing Lease is a condition that was not met.
fn found(reply: Reply) -> Answer<Reply> {
    if reply.status.is_success() { Ok(reply) } else { Err(RequestError::conflict()) }
}

/// A gateway may answer 200 with a page of its own.
fn parsed<T: DeserializeOwned>(reply: &Reply) -> Answer<T> {
    serde_json::from_slice(&reply.body).map_err(|_| {
        RequestError::new(Cause::NoAnswer, "the answer is not that of an API server of Kubernetes")
    })
}
