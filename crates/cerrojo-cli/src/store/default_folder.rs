//! Where `local:` is when no folder is named: the place for state by the XDG convention. The library reads no environment, so it is found here.
//!
//! A shell has XDG_STATE_HOME where cron has not: so there are two usual places, and one user's locks have to be in one of them. The store that is there
//! already counts, wherever it is; and where it is by XDG_STATE_HOME, a link at the other place leads to it.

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

/// The usual places for one environment.
#[derive(Debug, PartialEq, Eq)]
struct Places {
    /// By XDG_STATE_HOME.
    stated: Option<PathBuf>,
    /// Where those look who have none.
    home: Option<PathBuf>,
}

/// The folder of the store at the default place.
pub(super) fn usual(output: Output) -> Result<String, Failure> {
    let places = Places::of(|name| env::var_os(name));
    if let Some([stated, home]) = places.two_stores() {
        output.warning(&Error::new(ErrorKind::Invalid, two_stores(stated, home)));
    }
    places.folder().and_then(|folder| folder.to_str().map(str::to_owned)).ok_or_else(|| {
        Failure::usage(
            "local: has no default place here, since neither XDG_STATE_HOME nor HOME is an absolute path: name a folder, as in \
             local:/var/lib/app/locks",
        )
    })
}

/// The turn to make the first store, until dropped: of two who come at once, each would make one at another usual place. None: there is a store.
pub(super) fn turn_to_make() -> Option<File> {
    let places = Places::of(|name| env::var_os(name));
    places.folder().filter(|folder| !has_store(folder))?;
    let state = places.home.as_deref().and_then(Path::parent)?;
    let opened = make(state).and_then(|()| File::open(state));
    // Where that cannot be had, nobody can make a store there either.
    opened.and_then(|turn| turn.lock().map(|()| turn)).ok()
}

/// Leads those who have no XDG_STATE_HOME to this store, if it is at the place of those who have one.
pub(super) fn show_the_way(url: &str) {
    let Places { stated: Some(stated), home: Some(home) } = Places::of(|name| env::var_os(name))
    else {
        return;
    };
    if is_at(url, &stated) && !is_there(&home) {
        // Where that cannot be written, nobody can make another store either.
        drop(make(home.parent().unwrap_or(&home)).and_then(|()| symlink(&stated, &home)));
    }
}

fn is_at(url: &str, folder: &Path) -> bool {
    url.strip_prefix("local:").map(Path::new) == Some(folder)
}

fn make(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

fn two_stores(stated: &Path, home: &Path) -> String {
    format!(
        "there is a store at {}, and one at {}, where those take their locks who have no XDG_STATE_HOME, as cron: name one of them by \
         CERROJO_STORE, or remove the one that nobody uses",
        stated.display(),
        home.display()
    )
}

impl Places {
    fn of(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let stated =
            variable("XDG_STATE_HOME").and_then(absolute).map(|state| state.join("cerrojo"));
        let users = variable("HOME").and_then(absolute);
        let home = users.as_ref().map(|users| users.join(".local/state/cerrojo"));
        // Below the folder for temporary files it is somebody's trial, which is to be apart.
        let temporary =
            variable("TMPDIR").and_then(absolute).unwrap_or_else(|| PathBuf::from("/tmp"));
        let are_ours = users.iter().chain(&home).all(|folder| is_ours(folder));
        let home = match &stated {
            Some(stated) if stated.starts_with(temporary) || !are_ours => None,
            Some(stated) => home.filter(|home| home != stated),
            None => home,
        };
        Self { stated, home }
    }

    fn folder(&self) -> Option<PathBuf> {
        match (&self.stated, &self.home) {
            (Some(stated), Some(home)) if !has_store(stated) && has_store(home) => Some(led(home)),
            (Some(stated), _) => Some(stated.clone()),
            (None, home) => home.as_deref().map(led),
        }
    }

    fn two_stores(&self) -> Option<[&Path; 2]> {
        let (stated, home) = (self.stated.as_deref()?, self.home.as_deref()?);
        let are_two = has_store(stated)
            && has_store(home)
            && fs::canonicalize(stated).ok() != fs::canonicalize(home).ok();
        are_two.then_some([stated, home])
    }
}

/// By the convention a relative path is as if it were not set.
fn absolute(path: OsString) -> Option<PathBuf> {
    Some(PathBuf::from(path)).filter(|path| path.is_absolute())
}

/// Not so for a service whose HOME is /dev/null, or that of another user: nobody shares a store with it there.
fn is_ours(folder: &Path) -> bool {
    match folder.metadata() {
        Ok(found) => found.uid() == rustix::process::geteuid().as_raw(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn has_store(folder: &Path) -> bool {
    folder
        .to_str()
        .is_some_and(|folder| cerrojo::store_exists(&format!("local:{folder}")).unwrap_or(false))
}

/// Where a link leads whose store is gone, a new one is made.
fn led(folder: &Path) -> PathBuf {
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
        Places::of(variable).folder()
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
    fn a_home_that_is_none_does_not_count_beside_a_place_for_state() {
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
            let places = Places::of(|name| match name {
                "TMPDIR" => temporary.map(OsString::from),
                "HOME" => Some("/h".into()),
                _ => Some(state.into()),
            });
            assert_eq!(places.home.is_none(), is_apart, "{temporary:?} {state}");
        }
    }
}
