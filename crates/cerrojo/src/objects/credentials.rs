//! How a service or program is asked for a cloud's credentials. No error shows what was answered.

use std::{fmt, process::Command, sync::Arc, time::Duration};

use hyper::{Method, Request, body::Bytes, header::CONTENT_TYPE};
use object_store::CredentialProvider;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::transport::Transport;
pub(super) use crate::net::credentials::{Issued, time_until};
use crate::{
    net::{
        credentials::{self, passing},
        program::Running,
        request::{Answer, RequestError},
        variables::{Variables, ascii, cleaned},
    },
    system,
};

/// Where credentials come from.
pub(super) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// Gets new credentials. It may block its thread for a moment, for example to read a file.
    fn issue(&self, by: &Transport) -> impl Future<Output = Answer<Issued<Self::Credential>>>;
}

/// A source, and the transport that asks it and learns of the bucket's refusals.
struct Connected<S> {
    source: S,
    transport: Transport,
}

impl<S: Source> credentials::Source for Connected<S> {
    type Credential = S::Credential;

    const EARLY: Duration = Duration::from_secs(300);

    async fn issue(&self) -> Answer<Issued<S::Credential>> {
        self.source.issue(&self.transport).await
    }

    fn take_wish_to_refresh(&self) -> bool {
        self.transport.rotation().lock().take_refusal()
    }

    fn note_refresh(&self) {
        self.transport.rotation().lock().count_refresh();
    }
}

/// The cache, in the form that `object_store` takes.
pub(super) struct Cache<S: Source>(credentials::Cache<Connected<S>>);

impl<S: Source> Cache<S> {
    pub(super) fn of(source: S, transport: &Transport) -> Arc<Self> {
        Arc::new(Self(credentials::Cache::of(Connected { source, transport: transport.clone() })))
    }
}

#[async_trait::async_trait]
impl<S: Source> CredentialProvider for Cache<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        let failed = |error| object_store::Error::Generic { store: "", source: Box::new(error) };
        self.0.credential().await.map_err(failed)
    }
}

impl<S: Source> fmt::Debug for Cache<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}

const IN_A_FORM: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl Transport {
    /// The answer of a service for credentials to a request without a body.
    pub(super) async fn ask(
        &self,
        method: Method,
        url: &str,
        headers: impl IntoIterator<Item = (&str, &str)>,
    ) -> Answer<Bytes> {
        let request = Request::builder().method(method).uri(url);
        let request = headers.into_iter().fold(request, |it, (name, value)| it.header(name, value));
        self.fetch(request.body(Bytes::new().into()).map_err(unsendable)?).await
    }

    /// Posts a form to an OAuth 2 service.
    pub(super) async fn oauth(&self, url: &str, fields: &[(&str, &str)]) -> Answer<Issued<String>> {
        let request = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        access_token(&self.fetch(request.body(form(fields).into()).map_err(unsendable)?).await?)
    }
}

fn unsendable(_: hyper::http::Error) -> String {
    "the URL or the token with which to ask for credentials is not valid".to_owned()
}

/// The fields as a query, or as the body of a form.
pub(super) fn form(fields: &[(&str, &str)]) -> String {
    let field =
        |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, IN_A_FORM));
    fields.iter().map(field).collect::<Vec<_>>().join("&")
}

/// Reads a token from its file. The file is replaced from time to time, so each refresh reads it.
pub(super) fn token_in(path: &str, variable: &str) -> Answer<String> {
    let token = std::fs::read_to_string(path);
    Ok(token.map_err(|error| format!("cannot read {variable}: {error}"))?.trim().to_owned())
}

/// Reads the JSON of an OAuth 2 service, of a machine's metadata at Google or Azure, or of `az`.
pub(super) fn access_token(json: &[u8]) -> Answer<Issued<String>> {
    let json: Value = serde_json::from_slice(json).unwrap_or_default();
    let token = ["access_token", "accessToken"].iter().find_map(|name| json.get(name)?.as_str());
    let number = |name: &str| {
        let value = json.get(name)?;
        value.as_u64().or_else(|| value.as_str()?.parse().ok())
    };
    // Before version 2.54, `az` names the end only in local time.
    let in_local_time = || {
        let end = json.get("expiresOn")?.as_str()?;
        let end = chrono::NaiveDateTime::parse_from_str(end, "%Y-%m-%d %H:%M:%S%.f").ok()?;
        end.and_local_timezone(chrono::Local).earliest()?.timestamp().try_into().ok()
    };
    // Azure's machines give both, and may count `expires_in` from the time when they got the token.
    let lifetime = number("expires_on").or_else(in_local_time).map(time_until);
    let lifetime = lifetime.or(number("expires_in").map(Duration::from_secs));
    let (credential, lifetime) =
        token.and_then(for_a_header).zip(lifetime).ok_or_else(unreadable)?;
    Ok(Issued { credential, lifetime: Some(lifetime) })
}

pub(super) fn unreadable() -> RequestError {
    passing("no credentials: their service or program has answered something else")
}

/// `None` if it is empty, or cannot stand in a header.
pub(super) fn for_a_header(value: &str) -> Option<String> {
    cleaned("", value).and_then(|value| ascii("", value)).ok()?
}

/// A program that prints credentials, such as `aws` or `az`.
pub(super) struct Program {
    pub(super) call: Call,
    pub(super) variables: Variables,
}

pub(super) enum Call {
    /// A program and its arguments.
    Words(Vec<String>),
    /// A profile's `credential_process`. It may contain a secret.
    Line(String),
}

impl Program {
    /// Neither its output nor its errors are shown: both may hold secrets.
    pub(super) async fn run<T>(&self, read: impl Fn(&[u8]) -> Answer<T>) -> Answer<T> {
        let (mut command, shown) = match &self.call {
            Call::Line(line) => {
                (system::shell(line), "the profile's credential_process".to_owned())
            }
            Call::Words(words) => {
                let (program, arguments) = words.split_first().ok_or_else(String::new)?;
                let mut command = Command::new(program);
                command.args(arguments);
                (command, format!("`{}`", words.join(" ")))
            }
        };
        let cannot_run = |error| format!("cannot run {shown}: {error}");
        self.variables.give_to(&mut command);
        let mut running = Running::start(command).map_err(cannot_run)?;
        let (status, output) = running.finish().await.map_err(cannot_run)?;
        let failed = || format!("{shown} printed no credentials ({status}): run it to see why");
        Ok(read(&output).ok().filter(|_| status.success()).ok_or_else(failed)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_needs_an_end_in_one_of_its_forms() {
        let lifetime = |json: &str| access_token(json.as_bytes()).ok()?.lifetime;
        assert_eq!(lifetime(r#"{"access_token":"t","expires_in":"9"}"#).unwrap().as_secs(), 9);
        let past = r#"{"access_token":"t","expires_in":9,"expires_on":"9"}"#;
        assert_eq!(lifetime(past), Some(Duration::ZERO));
        let of_old_az = r#"{"accessToken":"t","expiresOn":"2199-01-01 10:00:00.000000"}"#;
        assert!(lifetime(of_old_az).unwrap() > Duration::ZERO);
        for bad in [r#"{"access_token":"t"}"#, r#"{"access_token":"é","expires_in":9}"#, "<html>"]
        {
            assert_eq!(lifetime(bad), None);
        }
    }
}
