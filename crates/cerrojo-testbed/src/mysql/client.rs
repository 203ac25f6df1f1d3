//! The command-line programs by which the testbed speaks to a server. MariaDB's client serves both flavours.

use std::{
    io::{self, Seek, Write},
    process::Command,
};

use super::{
    flavour::{path_option, program},
    server::MySqlServer,
};
use crate::need::timeout;

/// How long a script may take; more than any lock that a test holds on purpose.
const LIMIT_S: &str = "60";

impl MySqlServer {
    /// Runs statements as `root` in the database `app`, on a new connection. Returns their rows, one a line, with tabs between
    /// columns. Tabs, newlines and backslashes within a value are escaped with a backslash.
    ///
    /// # Errors
    ///
    /// At the first statement that fails, with the server's message; when the server does not run, or after 60 s.
    pub fn sql(&self, text: &str) -> io::Result<String> {
        // With a pipe, a long script and a long answer would wait for each other.
        let mut script = tempfile::tempfile()?;
        script.write_all(text.as_bytes())?;
        script.rewind()?;
        output(bounded(&self.client()).stdin(script))
    }

    /// The client that [`sql`](Self::sql) uses, without its time limit. It reads statements from its standard input, prints
    /// each answer at once, and ends at the first error unless `--force` is added.
    #[must_use]
    pub fn client(&self) -> Command {
        let mut client = self.logged_in("mariadb");
        client.args(["--batch", "--skip-column-names", "--unbuffered", "--skip-reconnect"]);
        client.args(["--skip-ssl", "--database=app"]);
        client
    }

    /// A logical dump. Given to [`sql`](Self::sql), it creates the database if that is missing, and replaces its tables.
    ///
    /// # Errors
    ///
    /// When there is no such database, the server does not run, or after 60 s.
    pub fn dump(&self, database: &str) -> io::Result<String> {
        // MariaDB's program writes the values of generated columns, which MySQL refuses.
        let (name, options): (_, &[_]) = match self.is_mariadb() {
            true => ("mariadb-dump", &[]),
            false => ("mysqldump", &["--set-gtid-purged=OFF"]),
        };
        let mut dump = self.logged_in(name);
        dump.args(options);
        dump.args(["--single-transaction", "--hex-blob", "--routines", "--databases", database]);
        output(&mut bounded(&dump))
    }

    /// Nothing of our own environment or home folder takes part.
    fn logged_in(&self, name: &str) -> Command {
        let mut command = Command::new(program(name).unwrap_or_else(|_| name.into()));
        command.env_clear().arg("--no-defaults").arg(path_option("socket", &self.socket()));
        command.args(["--user=root", "--default-character-set=utf8mb4"]);
        command
    }
}

fn bounded(command: &Command) -> Command {
    let mut bounded = timeout();
    bounded.env_clear().arg(LIMIT_S).arg(command.get_program()).args(command.get_args());
    bounded
}

fn output(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{}: {}", output.status, said.trim_end())))
}
