//! The servers of object stores, and how a client reaches each and signs its requests.

use std::{fmt, time::SystemTime};

use chrono::{DateTime, Utc};
use data_encoding::HEXLOWER;
use ring::{digest, hmac};

use crate::http::Request;

/// Every server has this one bucket.
pub(super) const BUCKET: &str = "jobs";
pub(super) const ACCESS_KEY: &str = "testbed";
pub(super) const AZURE_ACCOUNT: &str = "testbed";
/// A secret access key, an access token and, as Base64, an account key.
pub(super) const SECRET: &str = "hushhushhushhush";

pub(super) const PYTHON_PACKAGES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers/python");
const MINIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/programs/minio/bin/minio");
const SEAWEEDFS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/programs/seaweedfs/bin/weed");
const MOTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers/python/moto/server.py");
const AZURITE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../target/peers/node/node_modules/azurite/dist/src/blob/main.js"
);

/// A server of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    /// MinIO. Its clock cannot be set.
    S3,
    /// A server of our own.
    Google,
    /// Azurite.
    Azure,
    /// SeaweedFS, for S3. Its clock cannot be set.
    SeaweedFs,
    /// moto, for S3, one request at a time. As Amazon describes it, it obeys the condition of a deletion.
    Moto,
}

impl Cloud {
    /// The main server of each cloud.
    pub const ALL: [Self; 3] = [Self::S3, Self::Google, Self::Azure];

    /// The further servers for S3, which only `cargo xtask long` runs.
    pub const LONG: [Self; 2] = [Self::SeaweedFs, Self::Moto];

    /// The program that this server needs, for [`need`](crate::need). `cargo xtask test` installs all but SeaweedFS, which
    /// `cargo xtask long` installs.
    #[must_use]
    pub fn program(self) -> &'static str {
        match self {
            Self::S3 => MINIO,
            Self::SeaweedFs => SEAWEEDFS,
            Self::Moto => MOTO,
            Self::Google => "sh",
            Self::Azure => AZURITE,
        }
    }

    /// The scheme of its URLs.
    #[must_use]
    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 | Self::SeaweedFs | Self::Moto => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }

    /// Whether [`BucketServer::set_clock`](super::BucketServer::set_clock) works. A Go program reads the clock without the C
    /// library.
    #[must_use]
    pub fn has_settable_clock(self) -> bool {
        !matches!(self, Self::S3 | Self::SeaweedFs)
    }

    /// The URL of `path` in the bucket, for a client that reaches the server by this port. It has a query.
    #[must_use]
    pub fn url(self, port: u16, path: &str) -> String {
        let account = if self == Self::Azure { format!("/{AZURE_ACCOUNT}") } else { String::new() };
        format!("{}://{BUCKET}/{path}?endpoint=http://127.0.0.1:{port}{account}", self.scheme())
    }

    /// The credentials for all clouds. With these, no client asks a metadata service.
    #[must_use]
    pub fn variables() -> [(&'static str, &'static str); 6] {
        [
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("GOOGLE_OAUTH_ACCESS_TOKEN", SECRET),
            ("AZURE_STORAGE_ACCOUNT", AZURE_ACCOUNT),
            ("AZURE_STORAGE_KEY", SECRET),
        ]
    }

    /// The secret among these variables.
    #[must_use]
    pub fn secret() -> &'static str {
        SECRET
    }
}

/// Its name in the names of tests.
impl fmt::Display for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::SeaweedFs => "s3+seaweedfs",
            Self::Moto => "s3+moto",
            _ => self.scheme(),
        })
    }
}

const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
const REPLACED: [&str; 4] =
    ["authorization", "x-amz-content-sha256", "x-amz-date", "x-amz-security-token"];

/// Signs a request with the testbed's key, by AWS Signature Version 4. The signature covers no condition, and for `s3` no body.
/// The target must be percent-encoded as S3 does it.
pub(super) fn signed(mut request: Request, service: &str) -> Request {
    #[expect(clippy::disallowed_methods, reason = "a signature has the date")]
    let now = DateTime::<Utc>::from(SystemTime::now());
    let date = now.format("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/us-east-1/{service}/aws4_request", now.format("%Y%m%d"));
    let body = if service == "s3" { "UNSIGNED-PAYLOAD".to_owned() } else { sha256(&request.body) };
    let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
    let mut options: Vec<_> = query.split('&').collect();
    options.sort_unstable();
    let (method, query, host) =
        (&request.method, options.join("&"), request.header("host").unwrap_or_default());
    let canonical = format!(
        "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{body}\nx-amz-date:{date}\n\n{SIGNED}\n{body}"
    );
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", sha256(canonical.as_bytes()));
    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let signature = scope.split('/').chain([&*text]).fold(format!("AWS4{SECRET}").into(), sign);
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={SIGNED}, Signature={}",
        HEXLOWER.encode(&signature)
    );
    request.headers.retain(|(name, _)| !REPLACED.contains(&name.as_str()));
    request
        .with_header("x-amz-content-sha256", &body)
        .with_header("x-amz-date", &date)
        .with_header("authorization", &authorization)
}

fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, bytes).as_ref())
}
