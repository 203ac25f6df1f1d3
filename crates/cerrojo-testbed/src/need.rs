//! Whether a test is ignored or fails when its program is missing.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::Cloud;

/// Whether tests that need a program can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The program is installed.
    There,
    /// The program is missing: the tests are shown as ignored.
    Ignore,
    /// The program is missing and `CERROJO_TEST_REQUIRE` is set: the tests run, and fail.
    Fail,
}

impl Need {
    /// Whether the tests are to be marked as ignored.
    #[must_use]
    pub fn is_ignored(self) -> bool {
        self == Self::Ignore
    }
}

/// Where Debian has a folder for each version of PostgreSQL, with most of its programs.
const POSTGRESQL: &str = "/usr/lib/postgresql";

/// Where Debian has servers: on the `PATH` of root only, or on nobody's.
const SERVERS: [&str; 2] = ["/usr/sbin", "/usr/share/zookeeper/bin"];

pub(crate) const KUBE_APISERVER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/programs/kubernetes/bin/kube-apiserver");
pub(crate) const KUBE_SCHEDULER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/programs/kubernetes/bin/kube-scheduler");
pub(crate) const KUBECTL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/programs/kubernetes/bin/kubectl");

/// Looks for `program` on the `PATH`, and in Debian's folders for servers.
///
/// MinIO, SeaweedFS and Kubernetes need `micromamba`, which a user may lack. They are never required here: the CI check looks
/// for MinIO and Kubernetes itself.
#[must_use]
pub fn need(program: &str) -> Need {
    let is_from_conda = [Cloud::S3, Cloud::SeaweedFs].map(Cloud::program).contains(&program)
        || [KUBE_APISERVER, KUBE_SCHEDULER, KUBECTL].contains(&program);
    decide(find(program).is_some(), is_required() && !is_from_conda)
}

/// Tries to make user, mount and process namespaces, which some distributions and containers forbid.
#[must_use]
pub fn need_namespaces() -> Need {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--pid", "--fork", "--mount-proc", "true"]);
    decide(unshare.output().is_ok_and(|output| output.status.success()), is_required())
}

fn is_required() -> bool {
    env::var_os("CERROJO_TEST_REQUIRE").is_some()
}

/// The program `timeout`, by its whole path. To search for it in a cleared environment, Rust would fork the large test process.
pub(crate) fn timeout() -> Command {
    Command::new(find("timeout").unwrap_or_else(|| "timeout".into()))
}

/// The path of `program`: the first one on the `PATH`, or else the newest version in Debian's folders.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    on(&env::var_os("PATH").unwrap_or_default(), program).or_else(|| off_path(program))
}

fn on(path: &OsStr, program: &str) -> Option<PathBuf> {
    env::split_paths(path).map(|folder| folder.join(program)).find(|file| file.is_file())
}

fn off_path(program: &str) -> Option<PathBuf> {
    let versions = newest_first(Path::new(POSTGRESQL)).into_iter().map(|folder| folder.join("bin"));
    let mut folders = versions.chain(SERVERS.map(PathBuf::from));
    folders.find_map(|folder| Some(folder.join(program)).filter(|file| file.is_file()))
}

/// The folders below `top` whose names are numbers.
fn newest_first(top: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(top).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let mut numbers: Vec<_> = numbers.collect();
    numbers.sort_unstable_by(|one, other| other.cmp(one));
    numbers.into_iter().map(|number| top.join(number.to_string())).collect()
}

fn decide(is_there: bool, is_required: bool) -> Need {
    match (is_there, is_required) {
        (true, _) => Need::There,
        (false, false) => Need::Ignore,
        (false, true) => Need::Fail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_ignored_and_never_passes() {
        assert_eq!(decide(false, false), Need::Ignore);
        assert_eq!(decide(false, true), Need::Fail);
        assert_eq!((decide(true, false), decide(true, true)), (Need::There, Need::There));
    }

    #[test]
    fn programs_are_looked_for_on_the_path() {
        assert_eq!(need("sh"), Need::There);
        assert_eq!(on(OsStr::new("/bin"), "no-such-program"), None);
        assert_eq!(find("no-such-program"), None);
    }

    #[test]
    fn versions_are_ordered_by_number_and_not_by_name() {
        let top = tempfile::tempdir().unwrap();
        for name in ["9", "15", "100", "common"] {
            fs::create_dir(top.path().join(name)).unwrap();
        }
        let names = ["100", "15", "9"].map(|name| top.path().join(name));
        assert_eq!(newest_first(top.path()), names);
        assert!(newest_first(Path::new("/no/such/folder")).is_empty());
    }
}
