//! The hardware and the software versions of a run.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde::Serialize;

use crate::Result;

/// The crates whose versions matter to the figures, and the file that says which were linked.
const CRATES: [&str; 8] = [
    "cerrojo",
    "tokio",
    "rusqlite",
    "libsqlite3-sys",
    "redis",
    "rslock",
    "tokio-postgres",
    "mysql_async",
];
const LOCK_FILE: &str = include_str!("../../../Cargo.lock");

/// Servers, each by a program that comes with it.
const PROGRAMS: [(&str, &str); 4] = [
    ("redis-server", "redis-server"),
    ("PostgreSQL", "pgbench"),
    ("MySQL", "mysqld"),
    ("etcd", "etcd"),
];
const JARS: [(&str, &str); 2] = [("ZooKeeper", "zookeeper"), ("Curator", "curator-recipes")];

/// The peers in Python and JavaScript, and the files that pin their versions among those of other packages.
const PACKAGES: [&str; 5] = ["redis", "python-redis-lock", "kazoo", "redlock", "ioredis"];
const PYTHON: &str = include_str!("../peers/requirements.txt");
const NODE: &str = include_str!("../peers/package.json");

#[derive(Debug, Serialize)]
pub(crate) struct Machine {
    cpu: String,
    cores: usize,
    kernel: String,
    filesystem: String,
    folder: PathBuf,
    optimised: bool,
    versions: Vec<(String, String)>,
}

pub(crate) fn describe(folder: PathBuf) -> Result<Machine> {
    Ok(Machine {
        cpu: cpu_model().unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
        cores: std::thread::available_parallelism()?.get(),
        kernel: read("/proc/sys/kernel/osrelease"),
        filesystem: filesystem(&folder.canonicalize()?),
        folder,
        optimised: !cfg!(debug_assertions),
        versions: versions()?,
    })
}

fn read(path: &str) -> String {
    fs::read_to_string(path).map_or_else(|_| "unknown".to_owned(), |text| text.trim().to_owned())
}

fn cpu_model() -> Option<String> {
    let text = read("/proc/cpuinfo");
    let line = text.lines().find(|line| line.starts_with("model name"))?;
    line.split_once(": ").map(|(_, model)| model.to_owned())
}

/// The type of the mount that is nearest above the folder; the last one of several on one point counts.
fn filesystem(folder: &Path) -> String {
    let mounts = read("/proc/self/mountinfo");
    let above = mounts.lines().filter_map(mount).filter(|(point, _)| folder.starts_with(point));
    let nearest = above.max_by_key(|(point, _)| point.len());
    nearest.map_or("unknown", |(_, kind)| kind).to_owned()
}

fn mount(line: &str) -> Option<(&str, &str)> {
    let (left, right) = line.split_once(" - ")?;
    Some((left.split(' ').nth(4)?, right.split(' ').next()?))
}

/// The versions of the linked crates, the installed servers and the pinned peers.
fn versions() -> Result<Vec<(String, String)>> {
    let crates = CRATES.into_iter().filter_map(version_of);
    let servers = PROGRAMS.into_iter().filter_map(program).chain(JARS.into_iter().filter_map(jar));
    let python = PYTHON.lines().filter_map(|line| line.split(';').next()?.split_once("=="));
    let python = python
        .filter(|(name, _)| PACKAGES.contains(name))
        .map(|(name, version)| (format!("{name} (Python)"), version.to_owned()));
    Ok(crates.chain(servers).chain(python).chain(node_versions()?).collect())
}

/// The first number in the `--version` of an installed program: `etcd Version: 3.4.23`, `Redis server v=7.0.15
/// sha=...`.
fn program((name, program): (&str, &str)) -> Option<(String, String)> {
    let output = Command::new(program).arg("--version").output().ok()?.stdout;
    let output = String::from_utf8_lossy(&output);
    let mut words = output.split_whitespace().map(|word| word.trim_start_matches("v="));
    let version = words.find(|word| is_version(word))?;
    Some((name.to_owned(), version.to_owned()))
}

/// The version in Debian's file name: `zookeeper-3.8.0.jar`.
fn jar((name, jar): (&str, &str)) -> Option<(String, String)> {
    let files = fs::read_dir("/usr/share/java")
        .ok()?
        .filter_map(|file| file.ok()?.file_name().into_string().ok());
    let version = |file: String| {
        Some(file.strip_prefix(jar)?.strip_prefix('-')?.strip_suffix(".jar")?.to_owned())
    };
    let version = files.filter_map(version).find(|version| is_version(version))?;
    Some((name.to_owned(), version))
}

fn is_version(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_digit())
}

fn node_versions() -> Result<Vec<(String, String)>> {
    let package: serde_json::Value = serde_json::from_str(NODE)?;
    let pinned = package.get("dependencies").and_then(serde_json::Value::as_object);
    let pinned = pinned.into_iter().flatten().filter(|(name, _)| PACKAGES.contains(&name.as_str()));
    let versions = pinned.filter_map(|(name, version)| Some((name, version.as_str()?)));
    Ok(versions.map(|(name, version)| (format!("{name} (Node)"), version.to_owned())).collect())
}

fn version_of(name: &str) -> Option<(String, String)> {
    let start = format!("name = \"{name}\"\nversion = \"");
    let (_, rest) = LOCK_FILE.split_once(&start)?;
    let (version, _) = rest.split_once('"')?;
    Some((name.to_owned(), version.to_owned()))
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu, cores, kernel, filesystem, .. } = self;
        write!(
            f,
            "{cpu}, {cores} cores, Linux {kernel}, {filesystem} at {}",
            self.folder.display()
        )?;
        let versions: Vec<_> =
            self.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        write!(f, "\n{}", versions.join(", "))?;
        if !self.optimised {
            write!(f, "\nNOT OPTIMISED: use `cargo xtask bench` before quoting a figure")?;
        }
        if filesystem == "tmpfs" {
            write!(f, "\ntmpfs: a sync costs nothing here; say --folder on a disk")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_mount_and_its_type() {
        let line = "36 35 98:0 /a /mnt/b rw,noatime shared:1 - ext4 /dev/vda rw";
        assert_eq!(mount(line), Some(("/mnt/b", "ext4")));
        assert_eq!(filesystem(Path::new("/proc")), "proc");
    }

    #[test]
    fn knows_the_versions_it_was_built_with() {
        let own = env!("CARGO_PKG_VERSION").to_owned();
        assert_eq!(version_of("cerrojo"), Some(("cerrojo".to_owned(), own)));
        assert_eq!(version_of("no-such-crate"), None);
    }
}
