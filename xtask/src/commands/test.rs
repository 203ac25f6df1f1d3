//! `cargo xtask test`

use super::long;
use crate::{
    process::Outcome,
    programs::{self, Program},
    runs::Runs,
    schedule,
    steps::{now, side_by_side},
};

/// Installs what the tests need and runs them, with the doctests and the examples.
pub(crate) fn run(args: &[String]) -> Outcome {
    if !args.is_empty() {
        return selected(args);
    }
    let (start, jobs) = (now(), schedule::jobs()?);
    let mut stores = programs::build_only(schedule::STORES)?;
    stores.retain(|program| schedule::is_store(&program.name));
    stores.iter_mut().for_each(long::skip_what_parts_run);
    let built = start.elapsed().as_secs();
    // The stores' tests are idle for a fifth of their time. The other programs are built meanwhile.
    let (mut others, mut runs) =
        side_by_side(programs::build_in_idle_time, || Runs::of(&stores, jobs))?;
    let stores_ended = start.elapsed().as_secs();
    others.retain(|program| !schedule::is_store(&program.name));
    others.iter_mut().for_each(long::skip_what_parts_run);
    for programs in schedule::groups(select(others, &[])?) {
        runs.add(Runs::of(&programs, jobs + schedule::JOBS_FOR_WAITING)?);
    }
    let (outcome, total) = (runs.conclude(), start.elapsed().as_secs());
    let (in_stores, in_others) = (stores_ended - built, total - stores_ended);
    println!(
        "{total} s in all: {built} s to install and build, {in_stores} s for the stores, {in_others} s for the others"
    );
    outcome
}

fn selected(args: &[String]) -> Outcome {
    let runs = Runs::of(&prepare(args)?, schedule::jobs()?)?;
    let some = if runs.have_run_a_test() { Ok(()) } else { Err("no test has run".to_owned()) };
    runs.conclude().and(some)
}

/// Installs and builds. The arguments before `--` select programs by a part of their names, and the others go to each program.
pub(super) fn prepare(args: &[String]) -> Result<Vec<Program>, String> {
    select(programs::build()?, args)
}

fn select(mut programs: Vec<Program>, args: &[String]) -> Result<Vec<Program>, String> {
    let mut parts = args.splitn(2, |arg| arg == "--");
    let (wanted, passed_on) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let names: Vec<_> = programs.iter().map(|program| program.name.as_str()).collect();
    if let Some(word) = wanted.iter().find(|word| !names.iter().any(|name| name.contains(*word))) {
        return Err(format!("no program has `{word}` in its name; there are {}", names.join(", ")));
    }
    programs.retain(|program| match wanted {
        [] if long::takes_over(&program.name) => {
            println!("left to `cargo xtask long`: {}", program.name);
            false
        }
        [] => true,
        _ => wanted.iter().any(|word| program.name.contains(word)),
    });
    programs.iter_mut().for_each(|program| program.args.extend_from_slice(passed_on));
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_selected_by_a_part_of_their_names() {
        let all = ["a/redis", "b/redis", "b/etcd", "cerrojo-lab/report"]
            .map(|name| Program { name: name.to_owned(), ..Program::default() });
        let selected = |args: &str| {
            select(all.to_vec(), &args.split(' ').map(String::from).collect::<Vec<_>>())
        };
        assert_eq!(selected("redis").unwrap().len(), 2);
        assert_eq!(selected("-- tokens").unwrap().len(), 3);
        assert_eq!(selected("report").unwrap().len(), 1);
        assert_eq!(selected("etcd -- tokens").unwrap()[0].args, ["tokens"]);
        assert!(selected("oracle").unwrap_err().contains("b/etcd"));
    }
}
