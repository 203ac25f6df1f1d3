//! The three kinds of object store, and how a client reaches each.

use std::fmt;

/// Every server has this one bucket.
pub(super) const BUCKET: &str = "jobs";
pub(super) const AZURE_ACCOUNT: &str = "testbed";
/// A secret access key, an access token and, as Base64, an account key.
pub(super) const SECRET: &str = "hushhushhushhush";

pub(super) const PYTHON_PACKAGES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers/python");
const MOTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers/python/moto/server.py");
const AZURITE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../target/peers/node/node_modules/azurite/dist/src/blob/main.js"
);

/// A kind of object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    /// moto, one request at a time. It checks no signature.
    S3,
    /// A server of our own.
    Google,
    /// Azurite.
    Azure,
}

impl Cloud {
    /// All three.
    pub const ALL: [Self; 3] = [Self::S3, Self::Google, Self::Azure];

    /// What its server needs, for [`need`](crate::need). `cargo xtask test` installs it.
    #[must_use]
    pub fn program(self) -> &'static str {
        match self {
            Self::S3 => MOTO,
            Self::Google => "sh",
            Self::Azure => AZURITE,
        }
    }

    /// The URL of `path` in the bucket, for a client that reaches the server by this port. It has a query.
    #[must_use]
    pub fn url(self, port: u16, path: &str) -> String {
        let account = if self == Self::Azure { format!("/{AZURE_ACCOUNT}") } else { String::new() };
        format!("{self}://{BUCKET}/{path}?endpoint=http://127.0.0.1:{port}{account}")
    }

    /// The credentials for all three. With these, no client asks a metadata service.
    #[must_use]
    pub fn variables() -> [(&'static str, &'static str); 6] {
        [
            ("AWS_ACCESS_KEY_ID", "testbed"),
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

/// The scheme of its URLs.
impl fmt::Display for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        })
    }
}
