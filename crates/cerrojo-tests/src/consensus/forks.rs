//! A process that forks after it has connected.

use std::process::Command;

use cerrojo::{Result, clock};
use cerrojo_testbed::{Fork, Process};

use super::Store;
use crate::{
    LONG, Outcome,
    child::{complaint, say},
    runtime,
    waiter::NAME,
};

pub(super) const ROLE: &str = "fork";

/// What a forked child is told when it connects again and acquires: `granted`, or the error.
pub fn connect_again(url: &str) -> Outcome<String> {
    let (fork, mut command) = (Fork::new()?, Command::new(std::env::current_exe()?));
    let parent = Process::spawn(fork.apply(command.args(["--child", ROLE, url])))?;
    Ok(parent.line(LONG)?)
}

/// The child uses nothing that it has inherited, and ends before its parent.
pub(super) fn play<S: Store>(url: &str) -> Result<()> {
    let (parent, parents_runtime) = (std::process::id(), runtime());
    let _connected = parents_runtime.block_on(S::open(url))?;
    std::fs::create_dir(Fork::AT).unwrap();
    if std::process::id() == parent {
        std::io::stdin().lines().for_each(drop);
        return Ok(());
    }
    let acquire = async { S::open(url).await?.try_acquire(NAME).await?.release().await };
    match runtime().block_on(async { clock::within(LONG / 2, acquire).await }) {
        Ok(Ok(())) => say("granted"),
        Ok(Err(error)) => say(&complaint(&error)),
        Err(_) => say("no answer"),
    }
    std::process::exit(0)
}
