//! Credentials that expire: their cache, and how a service or program is asked for them. No error shows what was answered.
//!
//! A request waits only if there are no valid credentials. A refresh runs on its own thread, so it blocks no runtime. If the call
//! that started it times out, the refresh still serves the next call.

use std::{
    fmt,
    io::Read,
    process::{Child, Command, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

use hyper::{Method, Request, body::Bytes, header::CONTENT_TYPE};
use object_store::CredentialProvider;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::{
    runtime,
    sync::{oneshot, watch},
};

use super::transport::Transport;
use crate::{
    clock::{self, Instant},
    net::{
        request::{Answer, Cause, RequestError},
        variables::{Variables, ascii, cleaned},
    },
    runtime::mutex::Mutex,
    system,
};

/// How long before their expiry credentials are refreshed.
const EARLY: Duration = Duration::from_secs(300);
/// A request may take this long to reach the bucket.
const MARGIN: Duration = Duration::from_secs(5);
/// A failed refresh is retried until the old credentials expire. The pause is a tenth of their time left, within these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Even long-lived credentials are refreshed at this interval.
const REFRESH_EVERY: Duration = Duration::from_secs(3_600);
/// The lifetime of credentials that name no end, or a later one.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of credentials that arrive expired. This machine's clock may be fast, so the bucket decides.
const LIFETIME_IN_DOUBT: Duration = Duration::from_secs(10);
const REFRESH_LIMIT: Duration = Duration::from_secs(30);

/// Where credentials come from.
pub(super) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// Gets new credentials. It may block its thread for a moment, for example to read a file.
    fn issue(&self, by: &Transport) -> impl Future<Output = Answer<Issued<Self::Credential>>>;
}

pub(super) struct Issued<C> {
    pub(super) credential: C,
    /// How long the credentials last from now. `None`: they do not expire.
    pub(super) lifetime: Option<Duration>,
}

pub(super) struct Cache<S: Source>(Arc<Shared<S>>);

struct Shared<S: Source> {
    source: S,
    transport: Transport,
    state: Mutex<State<S::Credential>>,
}

struct State<C> {
    kept: Option<Kept<C>>,
    refresh: Option<Refresh<C>>,
}

struct Kept<C> {
    credential: Arc<C>,
    due_at: Instant,
    valid_until: Instant,
}

/// Empty until the refresh has ended.
type Outcome<C> = watch::Receiver<Option<Answer<Arc<C>>>>;

struct Refresh<C> {
    outcome: Outcome<C>,
    /// A refresh that is still here long after its time limit has lost its thread, for example by a fork.
    started_at: Instant,
}

impl<S: Source> Cache<S> {
    pub(super) fn of(source: S, transport: &Transport) -> Arc<Self> {
        let state = Mutex::new(State { kept: None, refresh: None });
        Arc::new(Self(Arc::new(Shared { source, transport: transport.clone(), state })))
    }

    async fn credential(&self) -> Answer<Arc<S::Credential>> {
        let mut outcome = {
            let (mut state, now) = (self.0.state.lock(), Instant::now());
            let is_refused = self.0.transport.rotation().lock().take_refusal();
            match state.kept.as_mut().filter(|kept| now < kept.valid_until) {
                Some(kept) => {
                    if is_refused {
                        kept.due_at = now;
                    }
                    let credential = Arc::clone(&kept.credential);
                    if now >= kept.due_at {
                        drop(self.refresh(&mut state));
                    }
                    return Ok(credential);
                }
                None => self.refresh(&mut state)?,
            }
        };
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(passing("the refresh of the credentials has crashed")))
    }

    /// Starts a refresh, unless one is under way.
    fn refresh(&self, state: &mut State<S::Credential>) -> Answer<Outcome<S::Credential>> {
        let (started_at, shared) = (Instant::now(), Arc::clone(&self.0));
        let is_alive = |it: &&Refresh<_>| started_at.since(it.started_at) < REFRESH_LIMIT * 2;
        if let Some(refresh) = state.refresh.as_ref().filter(is_alive) {
            return Ok(refresh.outcome.clone());
        }
        let (ended, outcome) = watch::channel(None);
        let work = move || drop(ended.send(Some(shared.keep(shared.issue()))));
        let thread = thread::Builder::new().name("cerrojo-credentials".to_owned()).spawn(work);
        thread.map_err(|error| passing(format!("no thread for the credentials: {error}")))?;
        state.refresh = Some(Refresh { outcome: outcome.clone(), started_at });
        Ok(outcome)
    }
}

impl<S: Source> Shared<S> {
    fn issue(&self) -> Answer<Issued<S::Credential>> {
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let issue =
            async { clock::within(REFRESH_LIMIT, self.source.issue(&self.transport)).await };
        let issued = runtime.block_on(issue);
        // The look-up of a host's name may still hang.
        runtime.shutdown_background();
        issued.unwrap_or_else(|_| Err(passing(format!("no credentials within {REFRESH_LIMIT:?}"))))
    }

    fn keep(&self, issued: Answer<Issued<S::Credential>>) -> Answer<Arc<S::Credential>> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.refresh = None;
        match issued {
            Ok(issued) => {
                self.transport.rotation().lock().count_refresh();
                Ok(Arc::clone(&state.kept.insert(Kept::of(issued, now)).credential))
            }
            Err(error) => {
                if let Some(kept) = state.kept.as_mut().filter(|kept| now < kept.valid_until) {
                    kept.due_at = now + pause_within(kept.valid_until.since(now));
                    drop(state);
                    tell!(warn, %error, "the credentials were not refreshed; the old ones are still valid");
                }
                Err(error)
            }
        }
    }
}

impl<C> Kept<C> {
    fn of(Issued { credential, lifetime }: Issued<C>, now: Instant) -> Self {
        let lifetime = match lifetime {
            Some(Duration::ZERO) => LIFETIME_IN_DOUBT,
            lifetime => lifetime.unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX),
        };
        let due_in = lifetime.saturating_sub(EARLY).max(pause_within(lifetime));
        Self {
            credential: Arc::new(credential),
            due_at: now + due_in.min(REFRESH_EVERY),
            valid_until: now + lifetime.saturating_sub(MARGIN.min(lifetime / 10)),
        }
    }
}

fn pause_within(left: Duration) -> Duration {
    (left / 10).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// A temporary failure to get credentials. The bucket was not asked, so the call can safely retry after a pause.
fn passing(text: impl Into<String>) -> RequestError {
    RequestError::new(Cause::RateLimited, text)
}

#[async_trait::async_trait]
impl<S: Source> CredentialProvider for Cache<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        let failed = |error| object_store::Error::Generic { store: "", source: Box::new(error) };
        self.credential().await.map_err(failed)
    }
}

impl<S: Source> fmt::Debug for Cache<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}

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
    pub(super) call: Call,
    pub(super) variables: Variables,
}

pub(super) enum Call {
    /// A program and its arguments.
    Words(Vec<String>),
    /// A profile's `credential_process`. It may contain a secret.
    Line(String),
}

/// A program that is killed when this value is dropped, as at the time limit of a refresh. Its children are not killed. It also
/// keeps running if this process exits first.
struct Running(Child);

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
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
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
