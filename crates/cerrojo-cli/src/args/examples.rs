//! The examples in `--help` and in the man pages.

use crate::exit;

/// What each example does, and its command line.
pub(crate) type Examples = &'static [(&'static str, &'static str)];

const FIRST: (&str, &str) =
    ("Wait for the lock, run a command, release the lock", "cerrojo run report -- echo hello");

pub(super) const PROGRAM: Examples = &[FIRST, ("List the held locks", "cerrojo ls")];

pub(super) const RUN: Examples = &[
    FIRST,
    ("Run on one machine each night", "cerrojo run report --once-at @daily -- ./report.sh"),
    (
        "Migrate once, while the others wait",
        "cerrojo run migrate --once-for v7 --wait 10m -- ./migrate.sh",
    ),
    ("Skip the job if the lock is held", "cerrojo run report -n -E 0 -- ./report.sh"),
    ("Wait at most 30 seconds for the lock", "cerrojo run deploy --wait 30s -- ./deploy.sh"),
    ("Read beside other readers", "cerrojo run --shared catalog -- ./report.sh"),
    ("Run at most four jobs at a time", "cerrojo run --permits 1/4 gpu -- ./train.sh"),
    ("Hold two locks", "cerrojo run -a account/7 -a account/9 -- ./transfer.sh"),
    ("Take whichever device is free first", "cerrojo run --any gpu/0 --any gpu/1 -- ./train.sh"),
];

pub(super) const JOBS: Examples = &[
    ("List all jobs", "cerrojo jobs"),
    ("Fail if a nightly job has missed a night", "cerrojo jobs check report --max-age 25h"),
    ("Let a migration run again", "cerrojo jobs forget migrate --key v7"),
];

pub(super) const LEAD: Examples = &[
    ("Run the scheduler on one machine at a time", "cerrojo lead scheduler -- ./scheduler.sh"),
    ("Stand again 5 seconds after each exit", "cerrojo lead sync --again-after 5s -- ./sync.sh"),
];

#[cfg(feature = "serve")]
pub(super) const SERVE: Examples = &[
    ("Serve the locks of this machine on 127.0.0.1:7420", "cerrojo serve"),
    (
        "Serve other machines",
        "cerrojo serve --listen 0.0.0.0:7420 --tls-cert server.pem --tokens clients.toml",
    ),
];

#[cfg(feature = "serve")]
pub(super) const PROXY: Examples = &[
    (
        "Fence each path of a service, on 127.0.0.1:7421",
        "cerrojo fence proxy --to http://127.0.0.1:8080",
    ),
    (
        "One fence for all paths below /accounts/7",
        "cerrojo fence proxy --to http://127.0.0.1:8080 --state /var/lib/fences --segments 2",
    ),
];

#[cfg(feature = "postgres")]
pub(super) const SQL: Examples = &[
    ("One fence for the table; pipe the output into psql", "cerrojo fence sql account"),
    ("One fence for each row", "cerrojo fence sql account --by id"),
];

/// The examples for the command with this name. Most commands have none.
pub(crate) fn of(command: &str) -> Examples {
    match command {
        "cerrojo" => PROGRAM,
        "run" => RUN,
        "lead" => LEAD,
        "jobs" => JOBS,
        #[cfg(feature = "serve")]
        "serve" => SERVE,
        #[cfg(feature = "serve")]
        "proxy" => PROXY,
        #[cfg(feature = "postgres")]
        "sql" => SQL,
        _ => &[],
    }
}

/// The end of a help text: the examples, then the exit codes.
pub(super) fn help(examples: Examples) -> String {
    let rows: String =
        examples.iter().flat_map(|(what, line)| ["  # ", what, "\n  ", line, "\n"]).collect();
    format!("Examples:\n{rows}\n{}", exit::table())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Args;

    #[test]
    fn every_example_is_a_valid_command_line() {
        for (_, line) in
            ["cerrojo", "run", "lead", "serve", "proxy", "sql"].into_iter().flat_map(of)
        {
            assert!(<Args>::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
    }
}
