//! How a service or a program is asked for credentials, and how its answer is read. No error shows what it has said.

use std::{
    io::Read,
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use hyper::{Method, Request, body::Bytes, header::CONTENT_TYPE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::oneshot;

use super::{
    credentials::{Issued, passing},
    error::{Answer, RequestError},
    transport::Transport,
    variables::{Variables, ascii, cleaned},
};
use crate::clock;

const IN_A_FORM: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// How often a program that has closed its output is asked whether it has ended.
const EXIT_POLL: Duration = Duration::from_millis(5);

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

/// The time until this Unix timestamp.
pub(super) fn time_until(secs: u64) -> Duration {
    Duration::from_secs(secs).saturating_sub(Duration::from_micros(clock::wall_micros()))
}

/// A program that prints credentials, such as `aws` or `az`.
pub(super) struct Program {
    pub(super) words: Vec<String>,
    pub(super) variables: Variables,
}

/// A program that is killed when this value is dropped, as at the time limit of a refresh. Its children are not killed. It also
/// keeps running if this process exits first.
struct Running(Child);

impl Program {
    /// Neither its output nor its errors are shown: both may hold secrets.
    pub(super) async fn run<T>(&self, read: impl Fn(&[u8]) -> Answer<T>) -> Answer<T> {
        let (program, arguments) = self.words.split_first().ok_or_else(String::new)?;
        let shown = match program.as_str() {
            "sh" => "the profile's credential_process".to_owned(),
            _ => format!("`{}`", self.words.join(" ")),
        };
        let cannot_run = |error| format!("cannot run {shown}: {error}");
        let mut command = self.variables.command(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut running = Running(command.spawn().map_err(cannot_run)?);
        let (pipe, (is_read, output)) = (running.0.stdout.take(), oneshot::channel());
        let read_all = move || {
            let mut bytes = Vec::new();
            drop(pipe.map(|pipe| pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)));
            drop(is_read.send(bytes));
        };
        thread::Builder::new().spawn(read_all).map_err(cannot_run)?;
        let output = output.await.unwrap_or_default();
        let status = loop {
            match running.0.try_wait().map_err(cannot_run)? {
                Some(status) => break status,
                None => clock::sleep(EXIT_POLL).await,
            }
        };
        let failed = || format!("{shown} printed no credentials ({status}): run it to see why");
        Ok(read(&output).ok().filter(|_| status.success()).ok_or_else(failed)?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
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
