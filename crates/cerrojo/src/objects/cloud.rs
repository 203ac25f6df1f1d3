//! A bucket of a cloud: the client of `object_store`, and the deletion on a condition that it lacks.

use std::sync::Arc;

use hyper::{Request, StatusCode, header::AUTHORIZATION};
use object_store::{
    ObjectStore, RetryConfig,
    aws::{AwsAuthorizer, AwsCredentialProvider},
    azure::{AzureAuthorizer, AzureCredentialProvider},
    client::{HttpRequest, HttpRequestBody},
    gcp::GcpCredentialProvider,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{transport::Transport, values::Version};
use crate::net::request::{Answer, RequestError};

const IN_A_PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Cloud {
    pub(super) client: Arc<dyn ObjectStore>,
    /// Whether a list comes in the order of the keys, or at least in that of their folders and names.
    pub(super) lists_in_order: bool,
    /// `None`: objects can only be deleted without a condition.
    pub(super) deleter: Option<Deleter>,
}

pub(super) struct Deleter {
    pub(super) transport: Transport,
    pub(super) bucket_url: String,
    pub(super) signer: Signer,
}

pub(super) enum Signer {
    S3 {
        credentials: AwsCredentialProvider,
        region: String,
    },
    /// An emulator needs no credentials.
    Google {
        credentials: Option<GcpCredentialProvider>,
    },
    Azure {
        credentials: AzureCredentialProvider,
        account: String,
    },
}

/// Turns off the retries of `object_store`, which would send a conditional write again by itself.
pub(super) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// The message for an error of one of `object_store`'s builders.
pub(super) fn unbuilt(error: &object_store::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
}

impl Deleter {
    /// A missing object counts as deleted.
    pub(super) async fn delete(&self, key: &str, version: Option<&Version>) -> Answer<()> {
        let url = format!("{}/{}", self.bucket_url, utf8_percent_encode(key, IN_A_PATH));
        let mut request = Request::delete(url);
        if let Some(version) = version {
            let (name, value) = match self.signer {
                Signer::Google { .. } => ("x-goog-if-generation-match", &version.version),
                _ => ("if-match", &version.e_tag),
            };
            request = request.header(name, value.as_deref().ok_or_else(RequestError::conflict)?);
        }
        let request = request.body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| error.to_string())?;
        self.signer.sign(&mut request).await?;
        match self.transport.send(request).await?.status() {
            StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Err(RequestError::conflict()),
            _ => Ok(()),
        }
    }
}

impl Signer {
    async fn sign(&self, request: &mut HttpRequest) -> Answer<()> {
        match self {
            Self::S3 { credentials, region } => {
                let credential = credentials.get_credential().await?;
                AwsAuthorizer::new(&credential, "s3", region).try_authorize(request, None)?;
            }
            Self::Google { credentials: None } => {}
            Self::Google { credentials: Some(credentials) } => {
                let bearer = format!("Bearer {}", credentials.get_credential().await?.bearer);
                let bearer =
                    bearer.try_into().map_err(|_| "the access token is no text".to_owned())?;
                request.headers_mut().insert(AUTHORIZATION, bearer);
            }
            Self::Azure { credentials, account } => {
                let credential = credentials.get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(request)?;
            }
        }
        Ok(())
    }
}
