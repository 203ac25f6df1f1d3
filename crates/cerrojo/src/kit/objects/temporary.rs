//! AWS credentials that expire: from a program such as `credential_process`, or from a container's agent.

use std::{
    fmt,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use hyper::{Request, header::AUTHORIZATION};
use object_store::{CredentialProvider, aws::AwsCredential, client::HttpRequestBody};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{
    error::{Answer, Cause, RequestError},
    transport::Transport,
    variables::{ascii, cleaned},
};
use crate::clock::{self, Instant};

/// Credentials are asked for again so long before they expire.
const EARLY: Duration = Duration::from_secs(300);
/// However soon they expire, they are not asked for more often.
const KEPT_MIN: Duration = Duration::from_secs(10);
const KEPT_MAX: Duration = Duration::from_secs(3_600);

pub(super) enum Source {
    Program(Vec<String>),
    Agent(Agent),
}

pub(super) struct Agent {
    pub(super) transport: Transport,
    pub(super) url: String,
    /// It is read each time, and comes before `token`.
    pub(super) token_file: Option<String>,
    pub(super) token: Option<String>,
}

pub(super) struct Temporary {
    source: Source,
    kept: Arc<Mutex<Option<Kept>>>,
}

struct Kept {
    credential: Arc<AwsCredential>,
    until: Instant,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: Option<String>,
    expiration: Option<String>,
}

impl Temporary {
    pub(super) fn from(source: Source) -> Self {
        Self { source, kept: Arc::default() }
    }

    async fn credential(&self) -> Answer<Arc<AwsCredential>> {
        let mut kept = Arc::clone(&self.kept).lock_owned().await;
        if let Some(kept) = kept.as_ref().filter(|kept| Instant::now() < kept.until) {
            return Ok(Arc::clone(&kept.credential));
        }
        let mut keep = move |new| Arc::clone(&kept.insert(new).credential);
        let words = match &self.source {
            Source::Agent(agent) => return agent.ask().await.map(keep),
            Source::Program(words) => words.clone(),
        };
        // The thread keeps the result, so a program that is slower than one call serves the next.
        let running = tokio::task::spawn_blocking(move || run(&words).map(&mut keep));
        running.await.map_err(|error| RequestError::invalid(error.to_string()))?
    }
}

impl Agent {
    async fn ask(&self) -> Answer<Kept> {
        let unread = |error| format!("cannot read AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: {error}");
        let token =
            self.token_file.as_ref().map(std::fs::read_to_string).transpose().map_err(unread)?;
        let token = token.as_ref().or(self.token.as_ref()).map(|token| token.trim());
        let request = token
            .into_iter()
            .fold(Request::get(&self.url), |request, token| request.header(AUTHORIZATION, token));
        let request = request.body(HttpRequestBody::empty());
        let request = request
            .map_err(|_| "the container's URL or token for credentials is not valid".to_owned())?;
        let body = self.transport.send(request).await?.into_body().bytes().await;
        let body =
            body.map_err(|error| RequestError::new(Cause::Unreachable, error.to_string()))?;
        Kept::read(&body)
            .ok_or_else(|| RequestError::invalid("the container's agent gave no credentials"))
    }
}

/// Neither the program's output nor its errors are shown: both may hold secrets.
fn run(words: &[String]) -> Answer<Kept> {
    let (program, arguments) = words.split_first().ok_or_else(String::new)?;
    let shown = match program.as_str() {
        "sh" => "the profile's credential_process".to_owned(),
        _ => format!("`{}`", words.join(" ")),
    };
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {shown}: {error}"))?;
    let failed =
        || format!("{shown} printed no credentials ({}): run it to see why", output.status);
    Ok(Kept::read(&output.stdout).filter(|_| output.status.success()).ok_or_else(failed)?)
}

impl Kept {
    fn read(json: &[u8]) -> Option<Self> {
        let issued: Issued = serde_json::from_slice(json).ok()?;
        let clean = |value: &str| cleaned("", value).and_then(|value| ascii("", value)).ok();
        let credential = AwsCredential {
            key_id: clean(&issued.access_key_id)??,
            secret_key: cleaned("", &issued.secret_access_key).ok()??,
            token: clean(issued.session_token.as_deref().unwrap_or_default())?,
        };
        let left = issued.expiration.as_deref().and_then(time_until).unwrap_or(KEPT_MAX);
        let until = Instant::now() + left.saturating_sub(EARLY).clamp(KEPT_MIN, KEPT_MAX);
        Some(Self { credential: Arc::new(credential), until })
    }
}

fn time_until(date: &str) -> Option<Duration> {
    let secs = chrono::DateTime::parse_from_rfc3339(date).ok()?.timestamp().try_into().ok()?;
    Some(Duration::from_secs(secs).saturating_sub(Duration::from_micros(clock::wall_micros())))
}

#[async_trait::async_trait]
impl CredentialProvider for Temporary {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let failed = |error| object_store::Error::Generic { store: "S3", source: Box::new(error) };
        self.credential().await.map_err(failed)
    }
}

impl fmt::Debug for Temporary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Temporary")
    }
}
