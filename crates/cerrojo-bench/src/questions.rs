//! The benchmarks. Each question has one function that sets it up.

mod balancer;
mod bucket;
mod dead_waiters;
mod fences;
mod idle_waiters;
mod kubernetes;
mod memory;
mod mysql;
mod round_trips;
mod run;
mod run50;
mod scale;
mod speed;
mod transaction;

use crate::{
    Result,
    args::Args,
    harness::Question,
    table::{SERVE, groups},
};

type SetUp = fn(&Args) -> Result<Question>;

/// It has a table for each lock, so it is set up as several questions.
const SPEED: &str = "speed";
/// What runs when no question is named.
const DEFAULT: [&str; 4] = [SPEED, "round-trips", "memory", "run"];

const OTHERS: [(&str, SetUp); 32] = [
    ("round-trips", round_trips::question),
    ("memory", memory::of_locks),
    ("run", run::question),
    ("balancer", balancer::question),
    ("bucket-cycles-gs", bucket::on_google),
    ("bucket-cycles-s3", bucket::on_s3),
    ("bucket-waiting", bucket::waiting),
    ("dead-waiters", dead_waiters::question),
    ("fence-etcd", fences::etcd),
    ("fence-file", fences::file),
    ("fence-http-empty", fences::empty_service),
    ("fence-http-synced", fences::syncing_service),
    ("fence-log", fences::log),
    ("fence-log-size", fences::log_size),
    ("fence-postgres", fences::postgres),
    ("fence-redis", fences::redis),
    ("fence-redis-synced", fences::syncing_redis),
    ("fence-transaction", transaction::question),
    ("fence-zookeeper", fences::zookeeper),
    ("idle-waiters", idle_waiters::question),
    ("kubernetes-idle", kubernetes::idle),
    ("kubernetes-take-over", kubernetes::take_over),
    ("memory-waiters", memory::of_waiters),
    ("mysql-round-trips", mysql::round_trips),
    ("mysql-connections", mysql::connections),
    ("mysql-idle", mysql::idle),
    ("mysql-hand-offs", mysql::hand_offs),
    ("run50", run50::question),
    ("scale-held", scale::held),
    ("scale-calls", scale::calls),
    ("scale-names", scale::names),
    ("scale-waiters", scale::waiters),
];

/// The questions that the command line selects.
pub(crate) fn chosen(args: &Args) -> Result<Vec<Question>> {
    let names = chosen_names(args)?;
    let mut questions = if names.contains(&SPEED) { speed::questions(args)? } else { Vec::new() };
    for (_, set_up) in OTHERS.iter().filter(|(name, _)| names.contains(name)) {
        questions.push(set_up(args)?);
    }
    Ok(questions)
}

/// What `cargo xtask bench` has to provide for these questions, one a line: `peers`, or the file name of a program.
pub(crate) fn needs(args: &Args) -> Result<String> {
    let names = chosen_names(args)?;
    let has =
        |starts: &[&str]| names.iter().any(|name| starts.iter().any(|it| name.starts_with(it)));
    let compares_programs = names.iter().any(|name| ["round-trips", "run"].contains(name))
        || (has(&[SPEED]) && args.has_lock(SERVE));
    let runs_program = has(&["balancer", "dead-waiters", "fence-http", "kubernetes", "run50"]);
    let mut needs = Vec::from_iter(args.library.iter().map(|it| format!("cerrojo-bench@{it}")));
    needs.extend(
        args.program.iter().filter(|_| compares_programs).map(|it| format!("cerrojo@{it}")),
    );
    needs.extend((compares_programs || runs_program).then(|| "cerrojo".to_owned()));
    needs.extend(args.all_peers.then(|| "peers".to_owned()));
    Ok(needs.join("\n"))
}

/// A whole name selects one question. A part of a name selects all names that contain it.
fn chosen_names(args: &Args) -> Result<Vec<&'static str>> {
    if args.only.is_empty() {
        return Ok(if args.lock.is_empty() { DEFAULT.to_vec() } else { vec![SPEED] });
    }
    let all = Vec::from_iter([SPEED].into_iter().chain(OTHERS.map(|(name, _)| name)));
    let mut chosen = Vec::new();
    for text in args.only.iter().map(String::as_str) {
        let is_meant =
            |name: &&str| if all.contains(&text) { *name == text } else { name.contains(text) };
        if !all.iter().any(|name| name.starts_with(text)) && groups().contains(&text) {
            return Err(format!("`{text}` is a lock, not a question: use `--lock {text}`").into());
        }
        if !all.iter().any(is_meant) {
            return Err(format!("no question `{text}`; there are {}", all.join(", ")).into());
        }
        chosen.extend(all.iter().copied().filter(is_meant));
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn args(line: &str) -> Args {
        Args::parse_from(line.split(' '))
    }

    #[test]
    fn a_whole_name_means_one_question_and_a_part_all_that_have_it() {
        assert_eq!(chosen_names(&args("bench run")).unwrap(), ["run"]);
        assert_eq!(chosen_names(&args("bench ru")).unwrap(), ["run", "run50"]);
        assert!(chosen_names(&args("bench run nothing")).is_err());
        assert!(chosen_names(&args("bench redis")).is_err());
    }

    #[test]
    fn mysql_means_its_questions_and_as_a_lock_only_speed() {
        assert_eq!(chosen_names(&args("bench mysql")).unwrap().len(), 4);
        assert_eq!(chosen_names(&args("bench --lock mysql")).unwrap(), [SPEED]);
    }

    #[test]
    fn only_the_programs_that_run_are_needed() {
        let needs = |line| needs(&args(line)).unwrap();
        assert_eq!(needs("bench --program a --library b"), "cerrojo-bench@b\ncerrojo@a\ncerrojo");
        assert_eq!(needs("bench --program a --lock redis"), "");
        assert_eq!(needs("bench --program a run50"), "cerrojo");
    }
}
