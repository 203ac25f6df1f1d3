//! What requests to an object store name and return.

use std::fmt;

use hyper::body::Bytes;
use object_store::UpdateVersion;
use serde::{Deserialize, Serialize};

use crate::runtime::rng;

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

/// Random, and new for each write. It stands in the bytes, so each version has its own ETag and a client knows its own write.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct WriteId(String);

impl WriteId {
    pub(crate) fn random() -> Self {
        Self(data_encoding::HEXLOWER.encode(&rng::id()))
    }

    /// A part of it that tells writes apart, and is never 0.
    pub(crate) fn number(&self) -> u64 {
        self.0.get(..16).and_then(|hex| u64::from_str_radix(hex, 16).ok()).unwrap_or(0) | 1
    }

    /// Whether it is safe as a part of a key.
    pub(crate) fn is_well_formed(&self) -> bool {
        self.0.len() == 32 && self.0.bytes().all(|byte| byte.is_ascii_hexdigit())
    }
}

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// For `#[serde(with)]`: a value as the text that it is displayed as.
pub(crate) mod as_text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(value: &impl Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(crate) fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}
