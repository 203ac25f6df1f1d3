//! Which test programs run side by side.
//!
//! A program runs several trials at once, and still keeps less than one core busy on average. So each core gets one program. With many more, trials
//! would miss their short TTLs.

use std::{panic::resume_unwind, sync::Mutex, thread};

use crate::programs::Program;

/// Sets how many programs run at once, beside one that only waits.
const JOBS: &str = "CERROJO_TEST_JOBS";

/// The long programs start first, so that none is left alone at the end. Neighbours run together, so heavy and light ones alternate.
const FIRST: &[&str] = &[
    "cerrojo-trials/postgres",
    "cerrojo-trials/redis",
    "cerrojo-trials/redlock",
    "cerrojo-trials/bucket",
    "cerrojo-trials/zookeeper",
    "cerrojo-trials/etcd",
    "cerrojo-trials/local",
    "cerrojo-cli/serve_store",
    "cerrojo-cli/cli",
    "cerrojo-cli/serve",
    "cerrojo-lab/torture",
    "cerrojo-lab/scenarios",
];
/// The fleets, the crowds at fences, the compilers of the examples and the browser keep all cores busy. They run last, beside programs that
/// hardly depend on time. These are the beginnings of names.
const LAST: &[&str] = &[
    "cerrojo-bench/fleets",
    "cerrojo-cli/fence_proxy",
    "cerrojo-trials/fences",
    "cerrojo-cli/serve_files",
    "cerrojo-cli/serve_page",
    "cerrojo-trials/versions",
    "cerrojo/",
    "doctests",
    "xtask/",
];
/// The lab starts many servers at once, and takes no harm from load. Its programs run after all others, beside each other.
const LAB: &str = "cerrojo-lab/";
/// These have no server and hardly use a core. They run beside the others, one at a time.
const WAITING: &[&str] =
    &["cerrojo-trials/released_backend", "cerrojo-trials/memory", "cerrojo-trials/writing_a_store"];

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
    let (waiting, mut others): (Vec<_>, Vec<_>) =
        programs.iter().partition(|program| WAITING.contains(&program.name.as_str()));
    others.sort_by_key(|program| rank(&program.name));
    let queue = Mutex::new(others.into_iter());
    let next = || queue.lock().ok()?.next();
    thread::scope(|scope| {
        let work = || std::iter::from_fn(next).map(&run).collect::<Vec<_>>();
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let mut results: Vec<_> = waiting.into_iter().map(&run).collect();
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}

fn rank(name: &str) -> (bool, bool, usize) {
    let is_last = LAST.iter().any(|start| name.starts_with(start));
    let place = FIRST.iter().position(|first| *first == name).unwrap_or(FIRST.len());
    (name.starts_with(LAB), is_last, place)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_runs_once_and_the_long_ones_first() {
        let mut names = [
            "cerrojo-lab/check",
            "cerrojo-lab/torture",
            LAST[0],
            "other",
            FIRST[1],
            FIRST[0],
            WAITING[0],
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
