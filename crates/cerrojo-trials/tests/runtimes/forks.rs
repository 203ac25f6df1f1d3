//! A forked child has a copy of its parent's guards, waiters and runtime.

use std::{
    fs,
    io::{self, Read},
    process::Command,
};

use cerrojo::Result;
use cerrojo_testbed::{Fork, Process};
use cerrojo_trials::{LONG, Outcome, child::say, kind, millis, runtime, ttl};
use futures_util::FutureExt;
use libtest_mimic::Trial;

use crate::site::{ENDLESS_MS, connect, holder, on, one_thread};

pub(crate) const ROLE: &str = "fork";

const HELD: [&str; 3] = ["dropped", "released", "outlives"];

pub(crate) fn trials() -> Vec<Trial> {
    // Proves: owner-only
    let name = "a_forked_child_neither_releases_nor_renews_nor_waits_for_its_parent";
    on(name, &["postgres", "redis", "redlock"], child_changes_nothing)
}

fn child_changes_nothing(url: &str) -> Outcome {
    let runtime = runtime();
    let locks = runtime.block_on(connect(url))?;
    let _awaited = runtime.block_on(locks.acquire("awaited").into_future())?;
    let (fork, mut command) = (Fork::new()?, Command::new(std::env::current_exe()?));
    let parent = Process::spawn(fork.apply(command.args(["--child", ROLE, url])))?;
    let said = [parent.line(LONG)?, parent.line(LONG)?];
    for name in HELD {
        assert!(holder(url, name)?.is_some(), "the child has released `{name}`");
    }
    assert_eq!(said, ["release: Some(Lost), renewals: 0, waiter: Some(Invalid)", "child ended"]);
    Ok(())
}

pub(crate) fn play(url: &str) -> Result<()> {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    let hold = |name, ms| runtime.block_on(locks.acquire(name).ttl(ttl(ms)).into_future());
    let [dropped, released, outlives] = HELD.map(|name| hold(name, ENDLESS_MS).unwrap());
    let renewed = hold("renewed", 3_000)?;
    let mut waiter = locks.acquire("awaited").wait(millis(2_000)).into_future();
    runtime.block_on(async { assert!((&mut waiter).now_or_never().is_none()) });
    let (parent, renewals) = (std::process::id(), renewed.renewals());
    let (mut end_of_child, child_lives) = io::pipe().unwrap();
    fs::create_dir(Fork::AT).unwrap();
    if std::process::id() == parent {
        drop(child_lives);
        end_of_child.read_to_end(&mut Vec::new()).unwrap();
        say("child ended");
        // It keeps its locks until the test ends it.
        io::stdin().lines().next();
        return Ok(());
    }
    drop(dropped);
    runtime.block_on(async {
        let release = kind(released.release().await);
        renewed.signal().valid_until_changes(renewed.valid_until()).await;
        let renewals = renewed.renewals() - renewals;
        let waiter = kind(waiter.await);
        say(&format!("release: {release:?}, renewals: {renewals}, waiter: {waiter:?}"));
    });
    drop((runtime, outlives, renewed));
    Ok(())
}
