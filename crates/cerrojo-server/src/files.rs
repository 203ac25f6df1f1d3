//! Reads the server's files, and loads them again when they change.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use cerrojo::{Result, clock};

use crate::{meters, settings::invalid};

/// Contents are compared, because secrets are replaced in many ways: rewritten, renamed, or behind a new link.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The text of a file, without a byte-order mark.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    let unreadable = |why| invalid(format!("cannot read {}: {why}", path.display()));
    let bytes = fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| unreadable("it is not UTF-8; save it as UTF-8".to_owned()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The contents of some files at one time. `None`: unreadable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contents(Vec<Option<Vec<u8>>>);

impl Contents {
    pub(crate) fn of(paths: &[PathBuf]) -> Self {
        Self(paths.iter().map(|path| fs::read(path).ok()).collect())
    }
}

/// Calls `load` whenever `read` differs from what was last loaded. `loaded` was read before the first load. A failed load is
/// repeated, and logged once.
pub(crate) async fn watch<L: Future<Output = Result<()>>>(
    file: &'static str,
    mut loaded: Contents,
    read: impl Fn() -> Contents + Clone + Send + 'static,
    load: impl Fn() -> L,
) {
    let mut failed = None;
    loop {
        clock::sleep(CHECK_INTERVAL).await;
        let Ok(now) = tokio::task::spawn_blocking(read.clone()).await else { return };
        if now == loaded {
            failed = None;
            continue;
        }
        match load().await {
            Ok(()) => {
                meters::reloaded(file, "ok");
                tracing::info!(file, "loaded a changed file");
                (loaded, failed) = (now, None);
            }
            Err(_) if failed.as_ref() == Some(&now) => {}
            Err(error) => {
                meters::reloaded(file, "failed");
                tracing::warn!(file, %error, "cannot use a changed file; the last good one stays");
                failed = Some(now);
            }
        }
    }
}
