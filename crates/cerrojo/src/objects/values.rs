//! What requests to an object store name and return.

use hyper::body::Bytes;
use object_store::UpdateVersion;

/// Names one state of an object. S3 and Azure use the ETag, and Google the generation.
pub(crate) type Version = UpdateVersion;

/// When a write or deletion takes effect.
#[derive(Clone, Debug)]
pub(crate) enum Condition {
    Always,
    Absent,
    Unchanged(Version),
}

impl Condition {
    /// The object is still as it was read: this version, or missing.
    pub(crate) fn as_read(version: Option<&Version>) -> Self {
        version.cloned().map_or(Self::Absent, Self::Unchanged)
    }
}

/// Times are whole seconds since 1970, by the store's clock.
pub(crate) struct Object {
    pub(crate) bytes: Bytes,
    pub(crate) version: Version,
    pub(crate) modified_secs: u64,
    /// When it was read, if the answer says so.
    pub(crate) now_secs: Option<u64>,
}

pub(crate) struct Listed {
    pub(crate) key: String,
    pub(crate) size_bytes: u64,
    pub(crate) modified_secs: u64,
}
