//! `cargo xtask bench`

use std::process::Command;

use crate::{
    peers,
    process::{self, Outcome},
};

/// Builds the comparisons for speed and runs them. Peers that cannot be installed or built are left out.
pub(crate) fn run(args: &[String]) -> Outcome {
    if !needs_no_peer(args) {
        prepare_peers();
    }
    // One at a time, so that the command gets no feature that only a benchmark wants.
    for package in ["cerrojo-bench", "cerrojo-cli"] {
        let build = format!("build --locked --profile fast --target-dir target -p {package}");
        process::run(&mut process::cargo(&build))?;
    }
    let mut bench = Command::new(process::root().join("target/fast/cerrojo-bench"));
    process::run(bench.args(args).current_dir(process::root()))
}

fn needs_no_peer(args: &[String]) -> bool {
    let mut questions = args.iter().take_while(|arg| !arg.starts_with('-')).peekable();
    questions.peek().is_some()
        && questions.all(|name| {
            ["serve", "fence", "balancer", "dead-", "kubernetes"]
                .iter()
                .any(|start| name.starts_with(start))
        })
}

fn prepare_peers() {
    if let Err(why) = peers::install() {
        println!("without the peers of other languages: {why}");
    }
    if let Err(why) = peers::build() {
        println!("without distributed-lock: {why}");
    }
}
