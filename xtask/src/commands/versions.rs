//! `cargo xtask versions`

use crate::{
    needs, peers,
    process::Outcome,
    programs::{self, Program},
    servers::{SERVERS, Server},
    steps::Steps,
    trials,
};

/// By this only the short form is run.
const SHORT: &str = "--short";

/// The programs of cerrojo-trials that run on each version of a server.
const SUITES: &[(&str, &[&str])] = &[
    ("redis", &["redis", "redlock"]),
    ("postgres", &["postgres"]),
    ("etcd", &["etcd"]),
    ("zookeeper", &["zookeeper"]),
];

/// Parts of the names of set-ups that run on the installed version only. That leaves the main set-ups and Redis Cluster.
const SKIPPED: &[&str] =
    &["-erased::", "+tls::", "+3::", "+pgbouncer::", "+sentinel::", "redlock+"];

/// Runs the suite and the fault tests of stores on other versions of their servers, up to the first that fails.
pub(crate) fn run(args: &[String]) -> Outcome {
    let (flags, wanted): (Vec<_>, Vec<_>) = args.iter().partition(|arg| arg.starts_with("--"));
    if let Some(other) = flags.iter().find(|flag| **flag != SHORT) {
        return Err(format!("{other} is no option here: there is {SHORT}"));
    }
    let servers = meant(&wanted)?;
    needs::install()?;
    let built = programs::build()?;
    if !flags.is_empty() {
        return trials::run(&short(&built, servers)?);
    }
    peers::install()?;
    let mut steps = Steps::default();
    for server in servers {
        steps.step(server.name(), || whole(&built, server));
    }
    steps.finish()
}

/// All, or those of these stores, or just these versions.
fn meant(wanted: &[&String]) -> Result<Vec<&'static Server>, String> {
    let is_meant = |server: &Server, word: &str| word == server.store || word == server.name();
    if let Some(word) = wanted.iter().find(|word| !SERVERS.iter().any(|it| is_meant(it, word))) {
        let there: Vec<_> = SERVERS.iter().map(Server::name).collect();
        return Err(format!("there is no `{word}`, but {}", there.join(", ")));
    }
    let all = SERVERS.iter();
    Ok(all.filter(|it| wanted.is_empty() || wanted.iter().any(|word| is_meant(it, word))).collect())
}

/// One lock through all that a lock goes through, on an old and on a new version of each store. It is part of `cargo xtask test`.
pub(crate) fn short<'a>(
    built: &[Program],
    servers: impl IntoIterator<Item = &'a Server>,
) -> Result<Vec<Program>, String> {
    let servers = servers.into_iter().filter(|server| server.is_in_short);
    servers.map(|server| on(built, server, "versions", vec![server.store.to_owned()])).collect()
}

fn whole(built: &[Program], server: &Server) -> Outcome {
    let skips =
        || SKIPPED.iter().chain(server.lacks).map(|word| format!("--skip={word}")).collect();
    let suites = SUITES.iter().filter(|(store, _)| *store == server.store);
    let programs =
        suites.flat_map(|(_, targets)| *targets).map(|target| on(built, server, target, skips()));
    trials::run(&programs.collect::<Result<Vec<_>, _>>()?)
}

/// A program of cerrojo-trials that finds this version of the server first.
fn on(
    built: &[Program],
    server: &Server,
    target: &str,
    args: Vec<String>,
) -> Result<Program, String> {
    let program = programs::find(built, &format!("cerrojo-trials/{target}"))?;
    let variables =
        server.variables()?.into_iter().map(|(name, value)| (name.into(), value)).collect();
    Ok(Program { name: format!("{}@{}", program.name, server.name()), variables, args, ..program })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_has_its_suites() {
        for server in SERVERS {
            assert!(SUITES.iter().any(|(store, _)| *store == server.store), "{server:?}");
        }
    }

    #[test]
    fn stores_and_versions_are_chosen_by_name() {
        let count = |words: &[&str]| {
            let words: Vec<_> = words.iter().map(ToString::to_string).collect();
            meant(&words.iter().collect::<Vec<_>>()).map(|servers| servers.len())
        };
        assert_eq!(count(&[]), Ok(SERVERS.len()));
        assert_eq!(count(&["redis-6.2.5", "zookeeper"]), Ok(3));
        assert!(count(&["oracle"]).unwrap_err().contains("redis-6.2.5"));
    }
}
