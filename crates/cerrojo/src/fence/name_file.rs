//! The side file with the lock name that a fence is bound to. The first release refuses a state with any other form than its own.
//!
//! ```text
//! cerrojo-fence 1 lock account/7 crc32 0d4a1f6e
//! ```

use std::path::{Path, PathBuf};

use super::{
    FileError,
    line::{sealed, unsealed},
    replace,
};
use crate::LockName;

/// The file with the lock name that a fence is bound to. Change it only under the fence's file lock.
pub(super) struct NameFile(PathBuf);

impl NameFile {
    pub(super) fn of(state: &Path) -> Self {
        Self(replace::beside(state, ".cerrojo-name"))
    }

    pub(super) fn load(&self) -> Result<Option<LockName>, FileError> {
        let why = "restore the file, or remove it. The next writer that names its lock binds the fence again";
        replace::parsed(&self.0, why, |file| unsealed(file)?.strip_prefix("lock ")?.parse().ok())
    }

    /// Saves the name durably, with the mode and owner of `state`.
    pub(super) fn save(&self, name: &LockName, state: &Path) -> Result<(), FileError> {
        let line = sealed(&format!("lock {name}"));
        replace::replace_as(&self.0, replace::regular(state)?.as_ref(), line.as_bytes())
    }

    /// The caller syncs the folder.
    pub(super) fn remove(&self) -> Result<(), FileError> {
        replace::remove(&self.0)
    }
}
