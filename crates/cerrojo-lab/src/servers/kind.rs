//! The kinds of store that the lab can start, and the programs that must be installed for them.

use std::{
    env, fmt, io,
    path::{Path, PathBuf},
    process::Command,
};

use cerrojo_testbed::{KubeCluster, Need, need};

/// A kind of store. `memory` is left out, since processes cannot share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub enum Kind {
    /// The embedded store.
    Local,
    /// One PostgreSQL server.
    Postgres,
    /// One server of MariaDB, or of MySQL if that is the first `mysqld` on the PATH.
    MySql,
    /// Three members of etcd.
    Etcd,
    /// Three ZooKeeper servers.
    ZooKeeper,
    /// One API server of Kubernetes, on one etcd.
    Kubernetes,
    /// One Redis server.
    Redis,
    /// Five Redis servers.
    Redlock,
}

impl Kind {
    /// All kinds, the fenced ones first.
    pub const ALL: [Self; 8] = [
        Self::Local,
        Self::Postgres,
        Self::MySql,
        Self::Etcd,
        Self::ZooKeeper,
        Self::Kubernetes,
        Self::Redis,
        Self::Redlock,
    ];

    /// Whether its grants carry tokens.
    #[must_use]
    pub fn is_fenced(self) -> bool {
        !matches!(self, Self::Redis | Self::Redlock)
    }

    /// Checks that its programs are installed. From here on no server outlives this process.
    pub(super) fn prepare(self) -> io::Result<()> {
        match missing(self) {
            Some(advice) => Err(io::Error::new(io::ErrorKind::NotFound, advice)),
            None => cerrojo_testbed::sweep_at_exit(),
        }
    }

    /// The programs from Debian that it needs, each with its package.
    #[must_use]
    pub fn programs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Local => &[],
            Self::Postgres => &[("postgres", "postgresql"), ("cc", "gcc")],
            Self::MySql => &[
                ("mariadbd", "mariadb-server-core"),
                ("mariadb-install-db", "mariadb-server-core"),
                ("mariadb", "mariadb-client-core"),
                ("cc", "gcc"),
            ],
            Self::Etcd | Self::Kubernetes => &[("etcd", "etcd-server"), ("etcdctl", "etcd-client")],
            Self::ZooKeeper => &[("zkServer.sh", "zookeeper"), ("cc", "gcc")],
            Self::Redis | Self::Redlock => &[("redis-server", "redis-server"), ("cc", "gcc")],
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Local => "local",
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
            Self::Kubernetes => "kubernetes",
            Self::Redis => "redis",
            Self::Redlock => "redlock",
        })
    }
}

/// What to install before this kind of store can start; `None` if all is there.
#[must_use]
pub fn missing(kind: Kind) -> Option<String> {
    let lacks_cluster = || KubeCluster::PROGRAMS.iter().any(|it| need(it) != Need::There);
    let advice = "kube-apiserver is not installed: `cargo xtask test` installs it into the clone, by `micromamba`";
    missing_programs(kind.programs())
        .or_else(|| (kind == Kind::Kubernetes && lacks_cluster()).then(|| advice.to_owned()))
}

/// As [`missing`], for any programs, each with its Debian package.
#[must_use]
pub fn missing_programs(programs: &[(&str, &str)]) -> Option<String> {
    let absent = programs.iter().filter(|(program, _)| need(program) != Need::There);
    let (programs, mut packages): (Vec<_>, Vec<_>) = absent.copied().unzip();
    packages.dedup();
    let verb = match programs.len() {
        0 => return None,
        1 => "is",
        _ => "are",
    };
    let (programs, packages) = (programs.join(" and "), packages.join(" "));
    Some(format!("{programs} {verb} not installed: sudo apt install {packages}"))
}

/// The program `cerrojo` beside this one, or else on the PATH, if it writes a history.
pub(crate) fn find_command(folder: &Path) -> Option<PathBuf> {
    let beside = env::current_exe().map(|program| program.with_file_name("cerrojo"));
    let program =
        beside.ok().filter(|program| program.is_file()).unwrap_or_else(|| "cerrojo".into());
    let history = tempfile::NamedTempFile::new_in(folder).ok()?;
    let mut command = Command::new(&program);
    command.args(["run", "--store", "memory:", "--quiet", "probe", "--", "true"]);
    command.env("CERROJO_HISTORY", history.path()).output().ok()?;
    (history.as_file().metadata().ok()?.len() > 0).then_some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_programs_are_named_with_their_packages() {
        assert_eq!(missing(Kind::Local), None);
        assert_eq!(
            missing_programs(&[("sh", "dash"), ("no-such", "one")]).unwrap(),
            "no-such is not installed: sudo apt install one"
        );
        assert_eq!(
            missing_programs(&[("no-such", "one"), ("no-other", "two")]).unwrap(),
            "no-such and no-other are not installed: sudo apt install one two"
        );
    }
}
