//! AWS credentials that a program prints, in the format of `credential_process`.

use std::{
    fmt,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use object_store::{CredentialProvider, aws::AwsCredential};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{
    error::{Answer, RequestError},
    variables::cleaned,
};
use crate::clock::{self, Instant};

/// Credentials are asked for again so long before they expire.
const EARLY: Duration = Duration::from_secs(300);
/// However soon they expire, the program does not run more often.
const KEPT_MIN: Duration = Duration::from_secs(10);
const KEPT_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct CredentialProgram {
    words: Arc<[String]>,
    kept: Arc<Mutex<Option<Kept>>>,
}

struct Kept {
    credential: Arc<AwsCredential>,
    until: Instant,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Printed {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

impl CredentialProgram {
    pub(super) fn new(words: Vec<String>) -> Self {
        Self { words: words.into(), kept: Arc::default() }
    }

    async fn credential(&self) -> Answer<Arc<AwsCredential>> {
        let mut kept = Arc::clone(&self.kept).lock_owned().await;
        if let Some(kept) = kept.as_ref().filter(|kept| Instant::now() < kept.until) {
            return Ok(Arc::clone(&kept.credential));
        }
        let words = Arc::clone(&self.words);
        // The thread keeps the result, so a program that is slower than one call serves the next.
        let running = tokio::task::spawn_blocking(move || {
            Ok(Arc::clone(&kept.insert(run(&words)?).credential))
        });
        running.await.map_err(|error| RequestError::invalid(error.to_string()))?
    }
}

fn run(words: &[String]) -> Answer<Kept> {
    let (program, arguments) = words.split_first().ok_or_else(String::new)?;
    let shown = if program == "sh" {
        "the profile's credential_process".to_owned()
    } else {
        format!("`{}`", words.join(" "))
    };
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {shown}: {error}"))?;
    // Neither its output nor its errors are shown: both may hold secrets.
    let failed =
        || format!("{shown} printed no credentials ({}): run it to see why", output.status);
    let printed = serde_json::from_slice::<Printed>(&output.stdout).ok();
    let printed = printed.filter(|_| output.status.success()).ok_or_else(failed)?;
    let clean = |value: &str| cleaned(&shown, value);
    let credential = AwsCredential {
        key_id: clean(&printed.access_key_id)?.ok_or_else(failed)?,
        secret_key: clean(&printed.secret_access_key)?.ok_or_else(failed)?,
        token: clean(printed.session_token.as_deref().unwrap_or_default())?,
    };
    let left = printed.expiration.as_deref().and_then(time_until).unwrap_or(KEPT_MAX);
    let until = Instant::now() + left.saturating_sub(EARLY).clamp(KEPT_MIN, KEPT_MAX);
    Ok(Kept { credential: Arc::new(credential), until })
}

fn time_until(date: &str) -> Option<Duration> {
    let secs = chrono::DateTime::parse_from_rfc3339(date).ok()?.timestamp().try_into().ok()?;
    Some(Duration::from_secs(secs).saturating_sub(Duration::from_micros(clock::wall_micros())))
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialProgram {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let failed = |error| object_store::Error::Generic { store: "S3", source: Box::new(error) };
        self.credential().await.map_err(failed)
    }
}

impl fmt::Debug for CredentialProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialProgram")
    }
}
