//! Other versions of the servers than the installed ones, and the tests that run on them.

use std::{
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files,
    needs::conda,
    process::{self, Outcome},
    programs::{self, Program},
};

/// The versions of one server.
struct Server {
    name: &'static str,
    origin: Origin,
    versions: &'static [&'static str],
    /// The programs of cerrojo-tests that run on each version.
    tests: &'static [&'static str],
}

/// Where a server comes from, and the names of its packages there.
enum Origin {
    CondaForge(&'static [&'static str]),
    /// Only the newest version is to be had there.
    DebianUnstable(&'static str),
}

const SERVERS: &[Server] = &[
    Server {
        name: "redis",
        origin: Origin::CondaForge(&["redis-server"]),
        versions: &["6.2.6", "7.2.11", "7.4.7", "8.6.2", "8.8.0"],
        tests: &["redis", "redlock"],
    },
    Server {
        name: "valkey",
        origin: Origin::CondaForge(&["valkey-server"]),
        versions: &["9.0.3", "9.1.0"],
        tests: &["redis", "redlock"],
    },
    Server {
        name: "postgres",
        origin: Origin::CondaForge(&["postgresql"]),
        versions: &["13.23", "14.23", "16.14", "17.10", "18.6"],
        tests: &["postgres"],
    },
    Server {
        name: "mysql",
        origin: Origin::CondaForge(&["mysql-server", "mysql-client"]),
        versions: &["8.4.2", "9.6.0"],
        tests: &["mysql"],
    },
    Server {
        name: "etcd",
        origin: Origin::DebianUnstable("etcd-server"),
        versions: &["unstable"],
        tests: &["etcd"],
    },
    Server {
        name: "zookeeper",
        origin: Origin::DebianUnstable("libzookeeper-java"),
        versions: &["unstable"],
        tests: &["zookeeper"],
    },
];

/// Words in the names of the tests that Redis 6.2 cannot pass. Its nodes have no names, it cannot check a user's rights,
/// its scripts ignore `min-replicas-to-write`, and its log of writes has no folder.
const REDIS_6_LACKS: &[&str] = &[
    "nodes_have_names",
    "announces_what_cannot_be_reached",
    "could_not_give_a_lock_back",
    "replica_that_is_away",
    "refused_together_each_hear_why",
    "older_state_than_it_had",
];

/// Fetches each version of this server, and returns its store's test programs, which find that version first.
pub(crate) fn tests_on(name: &str, built: &[Program]) -> Result<Vec<Program>, String> {
    let (server, mut all) = (Server::named(name)?, vec![]);
    for version in server.versions {
        let variables = server.variables(&server.fetch(version)?);
        let lacks = if name == "redis" && version.starts_with("6.") { REDIS_6_LACKS } else { &[] };
        for test in server.tests {
            let mut program = programs::find(built, &format!("cerrojo-tests/{test}"))?;
            program.name += &format!("@{name}-{version}");
            program.variables.extend(variables.clone());
            program.args.extend(lacks.iter().map(|word| format!("--skip={word}")));
            all.push(program);
        }
    }
    Ok(all)
}

/// Fetches each version of this server, and returns a copy of the program for each, which finds that version first.
pub(crate) fn on_each_version(name: &str, program: &Program) -> Result<Vec<Program>, String> {
    let server = Server::named(name)?;
    let on = |version: &&str| {
        let mut program = program.clone();
        program.name += &format!("@{name}-{version}");
        program.variables.extend(server.variables(&server.fetch(version)?));
        Ok(program)
    };
    server.versions.iter().map(on).collect()
}

impl Server {
    fn named(name: &str) -> Result<&'static Self, String> {
        let server = SERVERS.iter().find(|server| server.name == name);
        server.ok_or_else(|| format!("there is no server {name}"))
    }

    /// By these environment variables the tests find the server in `folder` first.
    fn variables(&self, folder: &Path) -> Vec<(OsString, OsString)> {
        if self.name == "zookeeper" {
            return vec![("CERROJO_TEST_ZOOKEEPER".into(), class_path(folder))];
        }
        let bin = match self.origin {
            Origin::CondaForge(_) => folder.join("bin"),
            Origin::DebianUnstable(_) => folder.join("usr/bin"),
        };
        let path = [bin.into(), std::env::var_os("PATH").unwrap_or_default()];
        vec![("PATH".into(), path.join(OsStr::new(":")))]
    }

    /// Puts a version into `target/servers`, unless it is there.
    fn fetch(&self, version: &str) -> Result<PathBuf, String> {
        let folder = process::root().join(format!("target/servers/{}-{version}", self.name));
        // A package of conda-forge has its folder's path built in, so a clone that was moved fetches it again.
        let (stamp, place) = (folder.join("fetched"), folder.display().to_string());
        if files::read(&stamp).is_ok_and(|fetched_to| fetched_to == place) {
            return Ok(folder);
        }
        files::clear(&folder)?;
        match self.origin {
            Origin::CondaForge(packages) => {
                let pinned = Vec::from_iter(packages.iter().map(|it| format!("{it}={version}")));
                conda::create(&folder, &Vec::from_iter(pinned.iter().map(String::as_str)))?;
            }
            Origin::DebianUnstable(package) => unstable(package, &folder)?,
        }
        if self.name == "valkey" {
            // Without it the tests would find the installed Redis.
            let mut link = Command::new("ln");
            link.args(["-sf", "valkey-server", "redis-server"]);
            process::run(link.current_dir(folder.join("bin")))?;
        }
        files::write(&stamp, &place).map(|()| folder)
    }
}

/// The server's jar refers to the installed jar of protocol messages. The matching version must precede that one.
fn class_path(folder: &Path) -> OsString {
    let jars = ["zookeeper-jute.jar", "zookeeper.jar"];
    let jars = jars.map(|name| folder.join("usr/share/java").join(name).into_os_string());
    jars.join(OsStr::new(":"))
}

/// Unpacked from Debian's next release, with package lists of their own: nothing is installed.
fn unstable(package: &str, folder: &Path) -> Outcome {
    let lists = folder.join("lists");
    fs::create_dir_all(lists.join("partial")).map_err(|e| said(&lists, &e))?;
    let (sources, status) = (folder.join("sources.list"), folder.join("status"));
    let key = "/usr/share/keyrings/debian-archive-keyring.gpg";
    let line = format!("deb [signed-by={key}] http://deb.debian.org/debian unstable main\n");
    fs::write(&sources, line).map_err(|e| said(&sources, &e))?;
    fs::write(&status, "").map_err(|e| said(&status, &e))?;
    let apt = |words: &[&str]| {
        let mut command = Command::new("apt-get");
        for (name, value) in [
            ("Dir::Etc::sourcelist", sources.as_path()),
            ("Dir::Etc::sourceparts", Path::new("/dev/null")),
            ("Dir::State::lists", &lists),
            ("Dir::State::status", &status),
            ("Dir::Cache::pkgcache", Path::new("")),
            ("Dir::Cache::srcpkgcache", Path::new("")),
        ] {
            command.arg("-o").arg(format!("{name}={}", value.display()));
        }
        process::run(command.args(words).current_dir(folder))
    };
    apt(&["update", "--quiet"])?;
    apt(&["download", "--quiet", package])?;
    let file = only_file(folder, "deb")?;
    println!("fetched {}", files::name(&file));
    process::run(Command::new("dpkg-deb").arg("--extract").arg(&file).arg(folder))
}

fn only_file(folder: &Path, extension: &str) -> Result<PathBuf, String> {
    let entries = fs::read_dir(folder).map_err(|e| said(folder, &e))?.flatten();
    let mut files = entries.map(|entry| entry.path());
    let found = files.find(|file| file.extension().is_some_and(|it| it == extension));
    found.ok_or_else(|| format!("{}: no .{extension} came", folder.display()))
}

fn said(path: &Path, why: &dyn std::fmt::Display) -> String {
    format!("{}: {why}", path.display())
}
