//! PostgreSQL's own client for measurements: what a cycle costs with next to no client.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::Database;
use crate::{Result, harness::Measurement};

/// The scripts, with their names in tables. Each client of a run has its own lock.
pub(super) const SCRIPTS: [(&str, &str); 4] = [
    (UPSERT, "upsert.sql"),
    ("pgbench: session advisory", "session_advisory.sql"),
    ("pgbench: transaction advisory", "transaction_advisory.sql"),
    ("pgbench: serializable", "serializable.sql"),
];

pub(super) const UPSERT: &str = "pgbench: upsert";

/// pgbench runs for whole seconds, connecting included. Each group of this many clients adds a second.
const CLIENTS_OF_A_SECOND: u32 = 32;

/// As many as the workers of a runtime.
const THREADS_MAX: u32 = 2;

pub(super) fn cycles(script: &str, clients: u32, database: &Database) -> Result<Measurement> {
    let output = command(script, clients, database).output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || !stdout.contains("number of failed transactions: 0 ") {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("pgbench: {}\n{stdout}{errors}", output.status).into());
    }
    let rate = per_second(&stdout).ok_or("pgbench printed no rate")?;
    Ok(Measurement::default().figure("cycles", "1/s", vec![rate]))
}

fn command(script: &str, clients: u32, database: &Database) -> Command {
    let mut command = Command::new("pgbench");
    let seconds = 1 + clients / CLIENTS_OF_A_SECOND;
    command.args(["--no-vacuum", "--protocol=prepared", "--time", &seconds.to_string()]);
    // A serialization failure is tried again for as long as it lasts.
    command.arg("--max-tries=0");
    command.args(["--client", &clients.to_string()]);
    command.args(["--jobs", &clients.min(THREADS_MAX).to_string()]);
    command.arg("--file").arg(scripts().join(script)).arg(database.url());
    command
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/pgbench")
}

/// `tps = 3361.4 (without initial connection time)`
fn per_second(stdout: &str) -> Option<f64> {
    let rate = stdout.lines().find_map(|line| line.strip_prefix("tps = "))?;
    rate.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_rate_is_read() {
        let stdout = "latency average = 0.3 ms\ntps = 3361.4 (without initial connection time)\n";
        assert_eq!(per_second(stdout), Some(3361.4));
        assert_eq!(per_second("nothing"), None);
    }

    #[test]
    fn every_script_is_there() {
        for (_, script) in SCRIPTS {
            assert!(scripts().join(script).is_file(), "{script}");
        }
    }
}
