//! What each HTTP answer means, whether new credentials may help, and what the user can do about it.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use hyper::{
    HeaderMap, Method, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG},
    http::response::Parts,
};

use crate::{
    clock::Instant,
    net::request::{Cause, RequestError},
};

const CHECK_CREDENTIALS: &str = "; check the credentials, and their rights to read, write and list";
/// With these codes, a 400 says that the request did not arrive whole, or that a service behind the bucket has failed.
const PASSING: &[&str] = &[
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    "XAmzContentChecksumMismatch",
    "KMS.KMSInternalException",
    "KMS.DependencyTimeoutException",
    "KMS.KeyUnavailableException",
    "IDPCommunicationError",
];

/// With one of these headers, S3, Google and Azure name each request.
const REQUEST_IDS: [&str; 3] = ["x-amz-request-id", "x-guploader-uploadid", "x-ms-request-id"];

/// Tells an object store's successes from those that a gateway makes up while it has no server.
#[derive(Default)]
pub(super) struct Successes {
    /// A read or write was answered with a request id. Not every store sends one.
    has_seen_an_id: AtomicBool,
}

impl Successes {
    /// Checks the successful answer to a request for one object.
    ///
    /// An answer with a request id is the store's. Once a read or write has had an id, each later one needs it too, because a
    /// gateway's own answer can have an ETag.
    pub(super) fn check(&self, method: &Method, answer: &Parts) -> Result<(), RequestError> {
        let (headers, is_of_data) = (&answer.headers, method != Method::DELETE);
        if REQUEST_IDS.into_iter().any(|name| headers.contains_key(name)) {
            self.has_seen_an_id.fetch_or(is_of_data, Ordering::Relaxed);
            return Ok(());
        }
        let has = |name, start: &[u8]| {
            headers.get(name).is_some_and(|it| it.as_bytes().starts_with(start))
        };
        let is_empty = answer.status == StatusCode::NO_CONTENT || has(CONTENT_LENGTH, b"0");
        let what = if has(CONTENT_TYPE, b"text/html") && !is_empty {
            "with a web page"
        } else if is_of_data && !headers.contains_key(ETAG) {
            "without an ETag"
        } else if method == Method::PUT && headers.contains_key(CONTENT_LENGTH) && !is_empty {
            "a write with a body"
        } else if is_of_data && self.has_seen_an_id.load(Ordering::Relaxed) {
            "without its request id"
        } else {
            return Ok(());
        };
        let text =
            format!("the server answered {what}, not as an object store: check the endpoint");
        Err(RequestError::new(Cause::Overloaded, text))
    }
}

/// An answer that is no success.
pub(super) struct Refusal {
    status: u16,
    /// Only the code of an error is shown: the rest may repeat the request's signature and session token.
    code: String,
    region: Option<String>,
    has_body: bool,
}

impl Refusal {
    pub(super) fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let text = String::from_utf8_lossy(body);
        let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
        let code = text.split_once("<Code>").map(|(_, rest)| rest).or(header("x-ms-error-code"));
        let code = code.or_else(|| json.get("error")?.as_str()).unwrap_or_default();
        let is_of_code = |c: &char| c.is_ascii_alphanumeric() || "._".contains(*c);
        Self {
            status: status.as_u16(),
            code: code.chars().take_while(is_of_code).take(64).collect(),
            region: header("x-amz-bucket-region").map(str::to_owned),
            has_body: !body.is_empty(),
        }
    }

    /// S3 says that the credentials have expired.
    pub(super) fn is_of_expiry(&self) -> bool {
        matches!(&*self.code, "ExpiredToken" | "TokenRefreshRequired")
    }

    /// New credentials may help.
    pub(super) fn is_of_credentials(&self) -> bool {
        let of_keys =
            ["InvalidAccessKeyId", "InvalidToken", "InvalidTokenId", "SignatureDoesNotMatch"];
        self.is_of_expiry() || self.status == 401 || of_keys.contains(&&*self.code)
    }

    /// Whether this is the 404 page of some web server, without an error code.
    pub(super) fn is_foreign(&self) -> bool {
        self.status == 404 && self.code.is_empty() && self.has_body
    }

    fn is_throttled(&self) -> bool {
        self.status == 429 || self.status == 400 && self.code.contains("Throttl")
    }

    fn is_passing(&self) -> bool {
        matches!(self.status, 408 | 430..) || self.status == 400 && PASSING.contains(&&*self.code)
    }

    /// The error, if the bucket's server gave this answer. `None` if an object is missing, or a condition is not met.
    pub(super) fn of_bucket(&self) -> Option<RequestError> {
        let elsewhere =
            self.region.as_ref().map(|it| format!("; the bucket is in {it}: add `?region={it}`"));
        let invalid = |advice| (Cause::Invalid, advice);
        let (cause, advice) = match (self.status, &*self.code) {
            (404, "NoSuchKey" | "BlobNotFound") => return None,
            (404, "NoSuchBucket" | "ContainerNotFound") => invalid("; create the bucket first"),
            // A gateway answers so while it has no server.
            (404, _) => (Cause::Overloaded, ", but not as an object store: check the endpoint"),
            (409 | 412, code)
                if ["Lease", "Immutable", "Archived"].iter().any(|word| code.contains(word)) =>
            {
                invalid("; a lease, a policy or its tier keeps the object from changing")
            }
            (409 | 412, _) => return None,
            (501, _) => invalid("; the server may have no conditional writes, or no checksums"),
            _ if self.is_throttled() => (Cause::RateLimited, ""),
            _ if self.is_passing() => (Cause::Overloaded, ""),
            _ if self.is_of_expiry() => invalid("; the credentials have expired: get new ones"),
            (_, code) if code.starts_with("KMS.") => {
                invalid("; check the bucket's KMS key, and the rights to use it")
            }
            (403, "RequestTimeTooSkewed") => invalid("; set this machine's clock"),
            (401 | 403, _) | (400, "InvalidToken" | "InvalidTokenId") => invalid(CHECK_CREDENTIALS),
            (413, _) | (_, "EntityTooLarge") => invalid("; the data is too large for one request"),
            (400, "InvalidRequest" | "InvalidArgument") => invalid(
                "; the bucket may demand something, such as encryption, or the server may lack \
                 something, such as checksums",
            ),
            _ => invalid(elsewhere.as_deref().unwrap_or("; check the endpoint and the region")),
        };
        Some(self.error(cause, advice))
    }

    /// The error, if a service for credentials gave this answer. Azure's machines answer 410 while they are updated.
    pub(super) fn of_issuer(&self) -> RequestError {
        let is_busy = self.is_throttled() || self.is_passing() || self.status == 410;
        self.error(if is_busy { Cause::RateLimited } else { Cause::Invalid }, "")
    }

    fn error(&self, cause: Cause, advice: &str) -> RequestError {
        let answered = format!("the server answered {} {}", self.status, self.code);
        RequestError::new(cause, format!("{}{advice}", answered.trim_end()))
    }
}

/// After this time, another refusal may come from a later rotation of the keys.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Decides whether a request whose credentials were refused is worth a retry. The transport and the cache of credentials share
/// it.
#[derive(Default)]
pub(super) struct Rotation {
    /// How many refreshes have succeeded. It stays 0 for credentials that never change.
    refreshes: u64,
    /// The bucket has refused the credentials, and the cache does not know it yet.
    is_refresh_wanted: bool,
    /// The time of the first refusal, and the number of refreshes before its request.
    first_refusal: Option<(Instant, u64)>,
}

impl Rotation {
    pub(super) fn refreshes(&self) -> u64 {
        self.refreshes
    }

    pub(super) fn count_refresh(&mut self) {
        self.refreshes += 1;
    }

    /// Whether the bucket has refused the credentials since the last call.
    pub(super) fn take_refusal(&mut self) -> bool {
        std::mem::take(&mut self.is_refresh_wanted)
    }

    /// Notes the refusal of a request that was sent after so many `refreshes`. Returns whether new credentials may still help.
    ///
    /// Keys that have worked may have been rotated. If the next ones are refused too, something else is wrong.
    pub(super) fn note(&mut self, refusal: &Refusal, refreshes: u64, has_worked: bool) -> bool {
        if refreshes == 0 || !refusal.is_of_credentials() {
            return false;
        }
        let now = Instant::now();
        self.is_refresh_wanted = true;
        self.first_refusal.take_if(|(at, _)| now.since(*at) > REMEMBERED);
        let (_, at_first) = *self.first_refusal.get_or_insert((now, refreshes));
        refusal.is_of_expiry() || has_worked && refreshes <= at_first
    }
}
