//! What the tests need beside Rust and Node.js, and how to get it.

pub(crate) mod conda;

use std::{
    env,
    ffi::OsStr,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files, peers,
    process::{self, Outcome},
};

/// Debian packages, the program that proves that they are there, and the tests that use it.
struct Need {
    packages: &'static [&'static str],
    program: &'static str,
    tests: &'static str,
}

const NEEDS: &[Need] = &[
    Need {
        packages: &["gcc", "libc6-dev"],
        program: "cc",
        tests: "the embedded store, and the shims for power loss and wrong clocks",
    },
    Need {
        packages: &["tmux"],
        program: "tmux",
        tests: "people at a terminal under `cerrojo run`",
    },
    Need { packages: &["redis-server"], program: "redis-server", tests: "the Redis store" },
    Need { packages: &["postgresql"], program: "postgres", tests: "the PostgreSQL store" },
    Need { packages: &["pgbouncer"], program: "pgbouncer", tests: "PostgreSQL through a pool" },
    // The package `mariadb-server` would start a service.
    Need { packages: &["mariadb-server-core"], program: "mariadbd", tests: "the MySQL store" },
    Need {
        packages: &["mariadb-client-core", "mariadb-client"],
        program: "mariadb-dump",
        tests: "the MySQL store",
    },
    Need { packages: &["galera-4"], program: "libgalera_smm.so", tests: "MariaDB as a cluster" },
    Need {
        packages: &["libmariadb-java"],
        program: "mariadb-java-client.jar",
        tests: "a JDBC client beside ours",
    },
    Need { packages: &["etcd-server"], program: "etcd", tests: "the etcd store" },
    Need { packages: &["etcd-client"], program: "etcdctl", tests: "etcdctl beside ours" },
    Need { packages: &["zookeeper"], program: "zkServer.sh", tests: "the ZooKeeper store" },
    Need { packages: &["systemd"], program: "systemd-analyze", tests: "the systemd units" },
    Need { packages: &["curl"], program: "curl", tests: "the server, and the guides" },
    Need { packages: &["nginx-light"], program: "nginx", tests: "the server behind a proxy" },
    Need { packages: &["strace"], program: "strace", tests: "system calls that fail or stall" },
    Need { packages: &["jq"], program: "jq", tests: "a script of the manual" },
    Need { packages: &["iproute2"], program: "ip", tests: "the server in a network of its own" },
    Need { packages: &["openssl"], program: "openssl", tests: "certificates and bearer tokens" },
    Need { packages: &["git"], program: "git", tests: "the README in a clone" },
    Need { packages: &["dpkg-dev"], program: "dpkg-shlibdeps", tests: "the Debian package" },
    Need { packages: &["man-db"], program: "mandb", tests: "the installed man pages" },
    Need { packages: &["less"], program: "less", tests: "a pager under `cerrojo run`" },
    Need { packages: &["vim-tiny"], program: "vi", tests: "an editor under `cerrojo run`" },
    Need {
        packages: &["python3", "python3-pip"],
        program: "pip3",
        tests: "redis-py, python-redis-lock and kazoo beside ours",
    },
    Need {
        packages: &["libcurator-recipes-java"],
        program: "curator-recipes.jar",
        tests: "Curator beside ours",
    },
    Need { packages: &["default-jdk-headless"], program: "javac", tests: "Curator beside ours" },
    Need {
        packages: &["chromium", "fonts-dejavu-core"],
        program: "chromium",
        tests: "the lab's pages and pictures",
    },
];

const FOR_WINE: &[Need] = &[
    Need { packages: &["wine", "wine64"], program: "wine", tests: "the programs for Windows" },
    Need {
        packages: &["gcc-mingw-w64-x86-64-win32"],
        program: "x86_64-w64-mingw32-gcc",
        tests: "the programs for Windows",
    },
];

/// Where Debian has a folder for each version of PostgreSQL, with programs that are on nobody's `PATH`.
const POSTGRESQL: &str = "/usr/lib/postgresql";

/// Where Debian has servers and libraries: on the `PATH` of root only, or on nobody's.
const FOLDERS: [&str; 4] =
    ["/usr/sbin", "/usr/share/zookeeper/bin", "/usr/share/java", "/usr/lib/galera"];

/// Installs what is missing where that is possible: as root on Debian. Elsewhere says how.
pub(crate) fn install() -> Outcome {
    install_packages(NEEDS)?;
    provide_promtool()?;
    conda::FOR_TESTS.iter().try_for_each(conda::Set::provide)?;
    peers::install()
}

/// Installs, and also fails if the tests of an example, of S3 or of Kubernetes would be ignored.
pub(crate) fn install_all() -> Outcome {
    install()?;
    conda::FOR_TESTS.iter().try_for_each(conda::Set::require)
}

/// Installs, with what only the long tests need.
pub(crate) fn install_for_long() -> Outcome {
    install()?;
    conda::SEAWEEDFS.provide()
}

pub(crate) fn install_wine() -> Outcome {
    install_packages(FOR_WINE)
}

fn install_packages(needs: &[Need]) -> Outcome {
    let missing = missing(needs, &env::var_os("PATH").unwrap_or_default());
    if missing.is_empty() {
        return Ok(());
    }
    println!("{}", list(&missing));
    if !(is_debian() && is_root()) {
        return Err(format!("install what is missing; on Debian, as root:\n{}", spelled(&missing)));
    }
    commands(&missing).iter_mut().try_for_each(process::run)
}

fn missing<'a>(needs: &'a [Need], path: &OsStr) -> Vec<&'a Need> {
    needs.iter().filter(|need| !is_there(path, need.program)).collect()
}

fn is_there(path: &OsStr, program: &str) -> bool {
    env::split_paths(path).chain(off_path()).any(|folder| folder.join(program).is_file())
}

/// Folders beside the `PATH` in which the tests find what they need too.
fn off_path() -> impl Iterator<Item = PathBuf> {
    let versions = fs::read_dir(POSTGRESQL).into_iter().flatten().flatten();
    versions.map(|version| version.path().join("bin")).chain(FOLDERS.map(PathBuf::from))
}

fn list(missing: &[&Need]) -> String {
    let lines = missing.iter().map(|need| format!("missing: {} ({})", need.program, need.tests));
    lines.collect::<Vec<_>>().join("\n")
}

fn commands(missing: &[&Need]) -> [Command; 2] {
    let mut update = Command::new("apt-get");
    update.arg("update");
    let mut install = Command::new("apt-get");
    install.env("DEBIAN_FRONTEND", "noninteractive");
    install.args(["install", "--yes", "--no-install-recommends"]).args(packages(missing));
    [update, install]
}

fn packages(missing: &[&Need]) -> Vec<&'static str> {
    missing.iter().flat_map(|need| need.packages).copied().collect()
}

fn spelled(missing: &[&Need]) -> String {
    let lines = commands(missing).map(|command| format!("  {}\n", process::spelled(&command)));
    lines.concat()
}

fn is_debian() -> bool {
    Path::new("/etc/debian_version").exists()
}

/// The owner of our entry in /proc is our user.
fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|entry| entry.uid() == 0)
}

/// Debian 13 has a separate package for promtool. Before that, it is part of `prometheus`.
const PROMTOOL_PACKAGES: [&str; 2] = ["promtool", "prometheus"];

/// Puts promtool into `target/programs`. Installing Debian's package would start a Prometheus, so it is only unpacked.
fn provide_promtool() -> Outcome {
    let program = process::root().join("target/programs/promtool");
    if program.is_file() {
        return Ok(());
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut installed = env::split_paths(&path).map(|folder| folder.join("promtool"));
    match installed.find(|file| file.is_file()) {
        Some(file) => files::copy(&file, &program),
        None if is_debian() => unpack_promtool(&program).or_else(|_| {
            // The package lists may be missing or old.
            process::run(Command::new("apt-get").arg("update"))?;
            unpack_promtool(&program)
        }),
        None => Err("missing: promtool (the alert rules); it comes with Prometheus".to_owned()),
    }
}

fn unpack_promtool(program: &Path) -> Outcome {
    let folder = program.with_extension("unpacked");
    files::clear(&folder)?;
    let download = |package: &&str| {
        let mut apt = Command::new("apt-get");
        apt.args(["download", "--quiet", package]).current_dir(&folder);
        apt.output().is_ok_and(|output| output.status.success())
    };
    PROMTOOL_PACKAGES
        .into_iter()
        .find(download)
        .ok_or("apt-get cannot download promtool or prometheus")?;
    for package in files::list(&folder)? {
        process::run(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&folder))?;
    }
    files::copy(&folder.join("usr/bin/promtool"), program)?;
    files::clear(&folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MADE_UP: Need =
        Need { packages: &["made-up", "made-up-dev"], program: "no-such-program", tests: "none" };
    const SHELL: Need = Need { packages: &["dash"], program: "sh", tests: "all" };

    #[test]
    fn only_what_is_missing_is_installed() {
        let needs = [SHELL, MADE_UP];
        let missing = missing(&needs, &env::var_os("PATH").unwrap());
        assert_eq!(packages(&missing), ["made-up", "made-up-dev"]);
        assert!(spelled(&missing).ends_with("--no-install-recommends made-up made-up-dev\n"));
        assert!(list(&missing).contains("no-such-program"));
    }

    #[test]
    fn without_a_path_all_is_missing() {
        assert_eq!(missing(&[SHELL, MADE_UP], OsStr::new("")).len(), 2);
    }
}
