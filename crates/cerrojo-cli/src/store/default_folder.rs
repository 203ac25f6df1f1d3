//! The default folder of `local:`, by the XDG convention. It is found here because the library reads no environment.
//!
//! A shell may have XDG_STATE_HOME while cron has not. So there are two candidate folders, and all locks of a user must
//! be in the same one. An existing store wins. If the store is under XDG_STATE_HOME, a symbolic link in the other
//! folder points to it.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, symlink},
    path::{Path, PathBuf},
};

use cerrojo::{Error, ErrorKind};

use crate::{exit::Failure, output::Output};

/// The candidate folders of one environment.
#[derive(Debug, PartialEq, Eq)]
struct Candidates {
    /// Under XDG_STATE_HOME.
    xdg: Option<PathBuf>,
    /// Under HOME, for processes without XDG_STATE_HOME.
    home: Option<PathBuf>,
}

/// The folder of the default store.
pub(crate) fn find(output: Output) -> Result<String, Failure> {
    let candidates = Candidates::of(|name| env::var_os(name));
    if let Some([xdg, home]) = candidates.two_stores() {
        output.warning(&Error::new(ErrorKind::Invalid, two_stores(xdg, home)));
    }
    candidates.folder().and_then(|folder| folder.to_str().map(str::to_owned)).ok_or_else(|| {
        Failure::usage(
            "local: has no default folder, because neither XDG_STATE_HOME nor HOME is an \
             absolute path: name a folder, as in local:/var/lib/app/locks",
        )
    })
}

/// A file lock for creating the first store. Without it two processes could each create a store, in different folders.
/// `None`: a store exists.
pub(super) fn creation_lock() -> Option<File> {
    let candidates = Candidates::of(|name| env::var_os(name));
    candidates.folder().filter(|folder| !has_store(folder))?;
    let state = candidates.home.as_deref().and_then(Path::parent)?;
    let opened = make(state).and_then(|()| File::open(state));
    // If the lock cannot be taken, no process can create a store there either.
    opened.and_then(|file| file.lock().map(|()| file)).ok()
}

/// If the store is under XDG_STATE_HOME, links to it from HOME, for processes without that variable.
pub(super) fn link_from_home(url: &str) {
    let Candidates { xdg: Some(xdg), home: Some(home) } = Candidates::of(|name| env::var_os(name))
    else {
        return;
    };
    if is_at(url, &xdg) && !exists(&home) {
        // If the link cannot be written, no process can create another store there either.
        drop(make(home.parent().unwrap_or(&home)).and_then(|()| symlink(&xdg, &home)));
    }
}

fn is_at(url: &str, folder: &Path) -> bool {
    url.strip_prefix("local:").map(Path::new) == Some(folder)
}

fn make(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

fn two_stores(xdg: &Path, home: &Path) -> String {
    format!(
        "there are two stores, {} and {}. Processes without XDG_STATE_HOME, such as cron \
         jobs, use the second. Choose one with CERROJO_STORE, or remove the unused one",
        xdg.display(),
        home.display()
    )
}

impl Candidates {
    fn of(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let xdg = variable("XDG_STATE_HOME").and_then(absolute).map(|state| state.join("cerrojo"));
        let users = variable("HOME").and_then(absolute);
        let home = users.as_ref().map(|users| users.join(".local/state/cerrojo"));
        // A state folder under the temporary folder belongs to a test, and stays separate.
        let temporary =
            variable("TMPDIR").and_then(absolute).unwrap_or_else(|| PathBuf::from("/tmp"));
        let are_ours = users.iter().chain(&home).all(|folder| is_ours(folder));
        let home = match &xdg {
            Some(xdg) if xdg.starts_with(temporary) || !are_ours => None,
            Some(xdg) => home.filter(|home| home != xdg),
            None => home,
        };
        Self { xdg, home }
    }

    fn folder(&self) -> Option<PathBuf> {
        match (&self.xdg, &self.home) {
            (Some(xdg), Some(home)) if !has_store(xdg) && has_store(home) => {
                Some(follow_link(home))
            }
            (Some(xdg), _) => Some(xdg.clone()),
            (None, home) => home.as_deref().map(follow_link),
        }
    }

    fn two_stores(&self) -> Option<[&Path; 2]> {
        let (xdg, home) = (self.xdg.as_deref()?, self.home.as_deref()?);
        let are_two = has_store(xdg)
            && has_store(home)
            && fs::canonicalize(xdg).ok() != fs::canonicalize(home).ok();
        are_two.then_some([xdg, home])
    }
}

/// By the convention a relative path is as if it were not set.
fn absolute(path: OsString) -> Option<PathBuf> {
    Some(PathBuf::from(path)).filter(|path| path.is_absolute())
}

/// False for a service whose HOME is /dev/null or belongs to another user: no store is shared there.
fn is_ours(folder: &Path) -> bool {
    match folder.metadata() {
        Ok(found) => found.uid() == rustix::process::geteuid().as_raw(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn has_store(folder: &Path) -> bool {
    folder
        .to_str()
        .is_some_and(|folder| cerrojo::store_exists(&format!("local:{folder}")).unwrap_or(false))
}

/// Follows a link even if its target is gone, so that the new store is created at the target.
fn follow_link(folder: &Path) -> PathBuf {
    match fs::read_link(folder) {
        Ok(target) => folder.parent().unwrap_or(folder).join(target),
        Err(_) => folder.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(state: Option<&str>, home: Option<&str>) -> Option<PathBuf> {
        let variable = |name: &str| match name {
            "XDG_STATE_HOME" => state.map(OsString::from),
            "HOME" => home.map(OsString::from),
            _ => None,
        };
        Candidates::of(variable).folder()
    }

    #[test]
    fn the_default_place_is_by_the_xdg_convention() {
        let cases = [
            (Some("/s"), Some("/h"), Some("/s/cerrojo")),
            (Some("/s"), None, Some("/s/cerrojo")),
            (None, Some("/h"), Some("/h/.local/state/cerrojo")),
            (Some(""), Some("/h"), Some("/h/.local/state/cerrojo")),
            (Some("relative"), Some("/h"), Some("/h/.local/state/cerrojo")),
            (None, Some("relative"), None),
            (None, None, None),
        ];
        for (state, home, place) in cases {
            assert_eq!(folder(state, home).as_deref(), place.map(Path::new), "{state:?} {home:?}");
        }
    }

    #[test]
    fn an_unusable_home_is_ignored_if_xdg_state_home_is_set() {
        assert_eq!(folder(Some("/s"), Some("/dev/null")), Some("/s/cerrojo".into()));
        let home = Some("/dev/null/.local/state/cerrojo".into());
        assert_eq!(folder(None, Some("/dev/null")), home);
    }

    #[test]
    fn only_what_is_below_the_temporary_folder_is_a_place_apart() {
        let cases = [
            (None, "/tmp/s", true),
            (None, "/s", false),
            (Some(""), "/tmp/s", true),
            (Some(""), "/s", false),
            (Some("relative"), "/s", false),
            (Some("/t"), "/t/s", true),
            (Some("/t"), "/tmp/s", false),
        ];
        for (temporary, state, is_apart) in cases {
            let candidates = Candidates::of(|name| match name {
                "TMPDIR" => temporary.map(OsString::from),
                "HOME" => Some("/h".into()),
                _ => Some(state.into()),
            });
            assert_eq!(candidates.home.is_none(), is_apart, "{temporary:?} {state}");
        }
    }
}
