//! The store is away just as a guard is detached.

use cerrojo::{Deadline, ErrorKind, Result};
use cerrojo_tests::{
    LONG, Outcome,
    child::{opened, say},
    faults::refuse,
    kind, runtime, ttl,
};
use libtest_mimic::Trial;

use crate::{
    given_up::stall,
    site::{ENDLESS_MS, behind_proxy, connect, holder, is_held_by, on},
};

pub(crate) const ROLE: &str = "detach";

pub(crate) fn tests() -> Vec<Trial> {
    let tests = [
        // Proves: detached-lease
        on("a_detach_that_fails_releases_nothing", &["etcd"], server_is_away),
        // Proves: detached-lease
        on("a_detach_that_fails_is_retried", &["local"], store_stalls),
    ];
    tests.into_iter().flatten().collect()
}

fn server_is_away(url: &str) -> Outcome {
    let (proxy, by_proxy) = behind_proxy(url)?;
    let (owner, detached) = runtime().block_on(async {
        let locks = connect(&by_proxy).await?;
        let guard = locks.acquire("job").ttl(ttl(ENDLESS_MS)).await?;
        refuse(&proxy)?;
        let outcome = (guard.owner(), kind(guard.detach().await));
        proxy.heal()?;
        locks.close(Deadline::after(LONG)).await?;
        Outcome::Ok(outcome)
    })?;
    assert!(is_held_by(url, "job", owner)?, "the lease was released");
    assert_eq!(detached, Some(ErrorKind::Indeterminate));
    Ok(())
}

/// The lease outlives its process only if a retry has detached it.
fn store_stalls(url: &str) -> Outcome {
    assert!(opened(&[ROLE, url])?.wait(LONG)?.success());
    assert!(holder(url, "job")?.is_some(), "the lease has ended with the program");
    Ok(())
}

pub(crate) fn play(url: &str) -> Result<()> {
    runtime().block_on(async {
        let locks = connect(url).await?;
        say("open");
        let guard = locks.acquire("job").ttl(ttl(ENDLESS_MS)).await?;
        let stalled = stall(url);
        guard.detach().await.unwrap_err();
        drop(stalled);
        locks.close(Deadline::after(LONG)).await
    })
}
