//! Which test programs run side by side.
//!
//! A store's program runs many tests at once, and still keeps less than one core busy on average. So each core gets one. With more, tests
//! would miss their short TTLs.

use std::{panic::resume_unwind, sync::Mutex, thread};

use crate::programs::Program;

/// Sets how many of the stores' programs run at once.
const JOBS: &str = "CERROJO_TEST_JOBS";

/// The other programs wait more, so this many more of them run at once.
pub(crate) const JOBS_FOR_WAITING: usize = 1;

/// The programs of cerrojo-tests that start servers, in their order. Neighbours run together, so heavy and light ones alternate.
pub(crate) const STORES: &[&str] =
    &["postgres", "redis", "redlock", "bucket", "zookeeper", "kubernetes", "etcd", "mysql"];

/// The long programs come next, so that none is left alone at the end.
const LONG: &[&str] = &[
    "cerrojo-cli/serve_store",
    "cerrojo-cli/stores",
    "cerrojo-tests/local",
    "cerrojo-tests/released_backend",
    "cerrojo-cli/cli",
    "cerrojo-cli/serve",
];

/// The crowds at fences, the compilers of the examples, the browser and the lab keep all cores busy. Beside them, the crowds of a
/// store miss their time limits. So they run last, beside programs that hardly depend on time. These are the beginnings of names.
const LAST: &[&str] = &[
    "cerrojo-tests/fences",
    "cerrojo-cli/serve_page",
    "cerrojo-cli/serve_files",
    "cerrojo-cli/fence_proxy",
    "doctests",
    "cerrojo-lab/",
    "xtask/",
    "cerrojo/",
];

/// A program, and a part of the names of its tests that run while nothing else does. A debug build of the server needs a
/// core to answer a thousand calls in time. Late calls fail, or are copied on new connections.
const ALONE: (&str, &str) = ("cerrojo-cli/serve_store", "a_thousand_");

/// Groups the programs that follow the stores. A group starts when the one before it has ended.
pub(crate) fn groups(mut programs: Vec<Program>) -> [Vec<Program>; 3] {
    let (name, tests) = ALONE;
    let mut alone = Vec::new();
    if let Some(program) = programs.iter_mut().find(|program| program.name == name) {
        alone.push(Program { args: vec![tests.to_owned()], ..program.clone() });
        program.args.push(format!("--skip={tests}"));
    }
    let (last, others) =
        programs.into_iter().partition(|program| place_among_last(&program.name).is_some());
    [alone, others, last]
}

pub(crate) fn is_store(program: &str) -> bool {
    place_among_stores(program).is_some()
}

fn place_among_last(program: &str) -> Option<usize> {
    LAST.iter().position(|start| program.starts_with(start))
}

fn place_among_stores(program: &str) -> Option<usize> {
    let target = program.strip_prefix("cerrojo-tests/")?;
    STORES.iter().position(|store| *store == target)
}

pub(crate) fn jobs() -> Result<usize, String> {
    let Ok(text) = std::env::var(JOBS) else {
        return Ok(thread::available_parallelism().map_or(1, usize::from).min(6));
    };
    let jobs = text.parse().ok().filter(|jobs| *jobs > 0);
    jobs.ok_or_else(|| format!("{JOBS} must be a number above 0, not `{text}`"))
}

/// Calls `run` once for each program.
pub(crate) fn side_by_side<'a, T: Send>(
    programs: &'a [Program],
    jobs: usize,
    run: impl Fn(&'a Program) -> T + Sync,
) -> Vec<T> {
    let mut programs: Vec<_> = programs.iter().collect();
    programs.sort_by_key(|program| rank(&program.name));
    let queue = Mutex::new(programs.into_iter());
    let next = || queue.lock().ok()?.next();
    thread::scope(|scope| {
        let work = || std::iter::from_fn(next).map(&run).collect::<Vec<_>>();
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let ended = workers.into_iter().map(|worker| worker.join());
        ended.flat_map(|results| results.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    })
}

fn rank(name: &str) -> (Option<usize>, usize, usize) {
    let long = LONG.iter().position(|long| *long == name).unwrap_or(LONG.len());
    (place_among_last(name), place_among_stores(name).unwrap_or(STORES.len()), long)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tests_that_run_alone_are_skipped_by_the_other_run() {
        let programs = [LAST[0], ALONE.0, LONG[1]]
            .map(|name| Program { name: name.to_owned(), ..Program::default() });
        let args = |group: Vec<Program>| Vec::from_iter(group.iter().map(|it| it.args.concat()));
        let skipped = format!("--skip={}", ALONE.1);
        assert_eq!(
            groups(programs.into()).map(args),
            [vec![ALONE.1], vec![&skipped, ""], vec![""]]
        );
    }

    #[test]
    fn each_program_runs_once_and_the_long_ones_first() {
        let mut names = [
            "cerrojo-lab/check",
            LAST[0],
            "cerrojo-testbed/postgres",
            LONG[1],
            LONG[0],
            "cerrojo-tests/etcd",
            "cerrojo-tests/postgres",
        ];
        let programs = names.map(|name| Program { name: name.to_owned(), ..Program::default() });
        let run = |jobs| side_by_side(&programs, jobs, |program| program.name.as_str());
        names.reverse();
        assert_eq!(run(1), names);
        let mut all = run(3);
        all.sort_unstable();
        names.sort_unstable();
        assert_eq!(all, names);
    }
}
