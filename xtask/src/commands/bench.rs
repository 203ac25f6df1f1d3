//! `cargo xtask bench`

use std::process::Command;

use crate::{
    peers,
    process::{self, Outcome},
};

/// Builds the comparisons for speed and runs them. Peers that cannot be installed or built are left out.
pub(crate) fn run(args: &[String]) -> Outcome {
    if !is_only_about_the_server(args) {
        prepare_peers();
    }
    // Both go to target/release. The command line is built as users install it.
    process::run(&mut process::cargo(
        "build --profile bench --target-dir target -p cerrojo-bench",
    ))?;
    process::run(&mut process::cargo("build --release --target-dir target -p cerrojo-cli"))?;
    let mut bench = Command::new(process::root().join("target/release/cerrojo-bench"));
    process::run(bench.args(args).current_dir(process::root()))
}

/// Those questions need no peer.
fn is_only_about_the_server(args: &[String]) -> bool {
    let mut questions = args.iter().take_while(|arg| !arg.starts_with('-')).peekable();
    questions.peek().is_some() && questions.all(|name| name.starts_with("serve"))
}

fn prepare_peers() {
    if let Err(why) = peers::install() {
        println!("without the peers of other languages: {why}");
    }
    if let Err(why) = peers::build() {
        println!("without distributed-lock: {why}");
    }
}
