//! Reads the path of a fence.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

/// Refuses a path that ends in CR or LF. A script with Windows line ends would otherwise name another file, with
/// another fence.
pub(super) fn file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path: PathBuf| {
        match path.as_os_str().as_encoded_bytes().last() {
            Some(b'\r' | b'\n') => {
                Err("the path ends with a line break: check the script for Windows line endings")
            }
            _ => Ok(path),
        }
    })
}
