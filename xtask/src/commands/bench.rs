//! `cargo xtask bench`

use std::process::Command;

use crate::{
    files, peers,
    process::{self, Outcome},
    released,
};

/// Builds the benchmarks, and what the chosen ones need, and runs them. Peers that cannot be installed are left out.
pub(crate) fn run(args: &[String]) -> Outcome {
    let mut args = args.to_vec();
    if !args.iter().any(|arg| arg.starts_with("--program")) {
        args.push(format!("--program={}", released::latest()));
    }
    let folder = process::root().join("target/fast");
    let bench = || {
        let mut bench = Command::new(folder.join("cerrojo-bench"));
        bench.args(&args).current_dir(process::root());
        bench
    };
    build("cerrojo-bench")?;
    for need in process::output(bench().arg("--needs"))?.lines() {
        match need.split_once('@') {
            Some((program, commit)) if ["cerrojo", "cerrojo-bench"].contains(&program) => {
                let built = released::fast_program(package_of(program), program, commit)?;
                files::copy(&built, &folder.join(need.replace('/', "-")))?;
            }
            None if need == "cerrojo" => build(package_of(need))?,
            None if need == "peers" => peers::install()
                .unwrap_or_else(|why| println!("without the peers of other languages: {why}")),
            // It has printed its help or its version instead.
            _ => {}
        }
    }
    process::run(&mut bench())
}

/// One package at a time, so that the command gets no feature that only a benchmark wants.
fn build(package: &str) -> Outcome {
    let build = format!("build --locked --profile fast --target-dir target -p {package}");
    process::run(&mut process::cargo(&build))
}

fn package_of(program: &str) -> &str {
    if program == "cerrojo" { "cerrojo-cli" } else { program }
}
