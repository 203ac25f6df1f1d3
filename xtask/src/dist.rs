//! The files of a release. `docs/install.md` describes them to users.

pub(crate) mod build;
pub(crate) mod contents;
pub(crate) mod crates;
pub(crate) mod deb;
pub(crate) mod notices;
pub(crate) mod tar;

use std::path::PathBuf;

use crate::process;

/// All crates of the workspace have this version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) const PUBLIC_CRATES: [&str; 5] =
    ["cerrojo", "cerrojo-server", "cerrojo-cli", "cerrojo-judge", "cerrojo-fence-suite"];

/// The folder of the finished files.
pub(crate) fn output() -> PathBuf {
    process::root().join("target/dist")
}

/// The folder in which they are put together.
pub(crate) fn scratch() -> PathBuf {
    process::root().join("target/dist-scratch")
}
