//! `cargo xtask test`

use super::versions;
use crate::{
    needs, peers,
    process::Outcome,
    programs::{self, Program},
    servers::SERVERS,
    steps::now,
    trials,
};

/// Installs what the tests need and runs them all: doctests, examples, and an old and a new version of each server included.
pub(crate) fn run(args: &[String]) -> Outcome {
    let start = now();
    let programs = prepare(args)?;
    let built = start.elapsed().as_secs();
    let outcome = trials::run(&programs);
    let total = start.elapsed().as_secs();
    println!("{total} s in all: {built} s to install and build, {} s to test", total - built);
    outcome
}

/// Installs and builds. The arguments before `--` select programs by a part of their names, and the others go to each program.
pub(super) fn prepare(args: &[String]) -> Result<Vec<Program>, String> {
    needs::install()?;
    peers::install()?;
    let mut programs = programs::build()?;
    if args.is_empty() {
        programs.extend(versions::short(&programs, SERVERS)?);
        return Ok(programs);
    }
    select(programs, args)
}

fn select(mut programs: Vec<Program>, args: &[String]) -> Result<Vec<Program>, String> {
    let mut parts = args.splitn(2, |arg| arg == "--");
    let (wanted, passed_on) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let names: Vec<_> = programs.iter().map(|program| program.name.as_str()).collect();
    if let Some(word) = wanted.iter().find(|word| !names.iter().any(|name| name.contains(*word))) {
        return Err(format!("no program has `{word}` in its name; there are {}", names.join(", ")));
    }
    programs.retain(|program| {
        wanted.is_empty() || wanted.iter().any(|word| program.name.contains(word))
    });
    Ok(programs
        .into_iter()
        .map(|program| Program { args: passed_on.to_vec(), ..program })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_selected_by_a_part_of_their_names() {
        let all = ["a/redis", "b/redis", "b/etcd"]
            .map(|name| Program { name: name.to_owned(), ..Program::default() });
        let selected = |args: &str| {
            select(all.to_vec(), &args.split(' ').map(String::from).collect::<Vec<_>>())
        };
        assert_eq!(selected("redis").unwrap().len(), 2);
        assert_eq!(selected("-- tokens").unwrap().len(), 3);
        assert_eq!(selected("etcd -- tokens").unwrap()[0].args, ["tokens"]);
        assert!(selected("oracle").unwrap_err().contains("b/etcd"));
    }
}
