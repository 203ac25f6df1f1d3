//! MariaDB or Oracle's MySQL: which program runs, and the files that it starts with.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use crate::{need::find, process::run, sweeper::LastingFolder};

/// Both flavours take these, also while they make their first files.
const OPTIONS: [&str; 7] = [
    // As in usual installations. The defaults of Debian's and conda-forge's bare programs differ.
    "--character-set-server=utf8mb4",
    "--skip-name-resolve",
    "--performance-schema=OFF",
    "--innodb-buffer-pool-size=32M",
    "--innodb-log-buffer-size=2M",
    // The kernel limits asynchronous I/O for the whole machine, and the shim for power loss cannot read with `O_DIRECT`.
    "--innodb-use-native-aio=OFF",
    "--innodb-flush-method=fsync",
];

const MARIADB_OPTIONS: [&str; 4] = [
    "--innodb-log-file-size=8M",
    "--loose-innodb-log-file-buffering=ON",
    "--aria-pagecache-buffer-size=4M",
    "--key-buffer-size=64K",
];

const ORACLE_OPTIONS: [&str; 5] = [
    "--collation-server=utf8mb4_0900_ai_ci",
    "--innodb-redo-log-capacity=8M",
    "--skip-log-bin",
    "--mysqlx=OFF",
    "--auto-generate-certs=OFF",
];

const ORACLE_SCRIPT: &str = "CREATE DATABASE app CHARACTER SET utf8mb4;
CREATE USER root@'127.0.0.1';
GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;
";

/// The installer has made `root` for the socket, for 127.0.0.1 and for further hosts.
const MARIADB_SCRIPT: &str = "CREATE DATABASE app;
DELETE FROM mysql.global_priv WHERE host NOT IN ('localhost', '127.0.0.1');
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    MariaDb,
    Oracle,
}

impl Flavour {
    /// The flavour of the first `mysqld` on the `PATH`. MariaDB's is a link to `mariadbd`, or is missing.
    pub(super) fn first_on_path() -> Self {
        match find("mysqld").and_then(|program| program.canonicalize().ok()) {
            Some(program) if program.ends_with("mysqld") => Self::Oracle,
            _ => Self::MariaDb,
        }
    }

    /// The server, on the data in `folder`.
    pub(super) fn server(self, folder: &Path) -> io::Result<Command> {
        let name = match self {
            Self::MariaDb => "mariadbd",
            Self::Oracle => "mysqld",
        };
        self.command(name, folder)
    }

    /// The data of a server that has never run. The first caller in a process makes it, and all others wait.
    pub(super) fn template(self) -> io::Result<PathBuf> {
        static MARIADB: OnceLock<Result<LastingFolder, String>> = OnceLock::new();
        static ORACLE: OnceLock<Result<LastingFolder, String>> = OnceLock::new();
        let place = match self {
            Self::MariaDb => &MARIADB,
            Self::Oracle => &ORACLE,
        };
        let made = place.get_or_init(|| self.initialize().map_err(|error| error.to_string()));
        let folder = made.as_ref().map_err(|error| io::Error::other(error.clone()))?;
        Ok(folder.path().join("data"))
    }

    fn initialize(self) -> io::Result<LastingFolder> {
        let folder = LastingFolder::of(crate::temporary_folder("testbed-mysql-")?)?;
        let script = folder.path().join("script.sql");
        match self {
            Self::MariaDb => {
                fs::write(&script, MARIADB_SCRIPT)?;
                let mut install = self.command("mariadb-install-db", folder.path())?;
                install.args(["--skip-test-db", "--auth-root-authentication-method=normal"]);
                run(install.arg(path_option("extra-file", &script)))?;
            }
            Self::Oracle => {
                fs::write(&script, ORACLE_SCRIPT)?;
                let mut server = self.server(folder.path())?;
                run(server.arg("--initialize-insecure").arg(path_option("init-file", &script)))?;
                // It holds the server's UUID, which a replica must not share with its primary.
                fs::remove_file(folder.path().join("data/auto.cnf"))?;
            }
        }
        Ok(folder)
    }

    fn command(self, name: &str, folder: &Path) -> io::Result<Command> {
        let mut command = Command::new(program(name)?);
        command.arg("--no-defaults").arg(path_option("datadir", &folder.join("data")));
        // A server that starts removes the temporary tables that it finds, also those of other servers.
        command.arg(path_option("tmpdir", folder)).args(OPTIONS);
        if rustix::process::geteuid().is_root() {
            command.arg("--user=root");
        }
        match self {
            Self::MariaDb => command.args(MARIADB_OPTIONS),
            Self::Oracle => command.args(ORACLE_OPTIONS),
        };
        Ok(command)
    }
}

pub(super) fn program(name: &str) -> io::Result<PathBuf> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{name} is not installed"));
    find(name).ok_or_else(missing)
}

pub(super) fn path_option(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}
