//! A `detach` or `resume` that fails, or that is under way when the program ends, must not free the lock.
//!
//! Most tests use the local store, because it ends a lease with the process that holds it.

use std::{
    fs::File,
    pin::Pin,
    task::{Context, Waker},
};

use cerrojo::{
    Deadline, ErrorKind, OwnerId, Result,
    backend::local::Local,
    clock,
    spi::{Backend, Inspect},
};
use cerrojo_tests::{
    LONG, Outcome,
    child::{opened, say},
    faults::refuse,
    kind, millis, runtime, ttl,
};
use libtest_mimic::Trial;
use tokio::runtime::Runtime;

use crate::site::{ENDLESS_MS, behind_proxy, connect, holder, is_held_by, on, one_thread};

pub(crate) const ROLE: &str = "detach";

pub(crate) const GIVING_UP_ROLE: &str = "give-up";

pub(crate) fn tests() -> Vec<Trial> {
    let tests = [
        // Proves: detached-lease
        on("a_detach_that_fails_releases_nothing", &["etcd"], server_is_away),
        // Proves: detached-lease
        on("a_detach_that_fails_is_retried", &["local"], store_stalls),
        // Proves: detached-lease
        on("a_resume_that_is_given_up_as_the_program_ends_frees_nothing", &["local"], resume),
        // Proves: detached-lease
        on("a_detach_that_is_under_way_as_the_program_ends_takes_effect", &["local"], detach),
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

fn resume(url: &str) -> Outcome {
    let cases = ["one step", "two steps", "no answer in time"];
    cases.into_iter().try_for_each(|when| lease_outlives_program(url, when))
}

fn detach(url: &str) -> Outcome {
    ["polled once", "no runtime"].into_iter().try_for_each(|when| lease_outlives_program(url, when))
}

/// The case is also the name of the lock.
fn lease_outlives_program(url: &str, case: &str) -> Outcome {
    let owner = runtime().block_on(async {
        let guard = connect(url).await?.acquire(case).ttl(ttl(ENDLESS_MS)).await?;
        let owner = guard.owner();
        guard.detach().await.map(|()| owner)
    })?;
    let mut program = opened(&[GIVING_UP_ROLE, url, case, &owner.to_hex()])?;
    assert!(program.wait(LONG)?.success());
    assert!(is_held_by(url, case, owner)?, "{case}: the lease has ended with the program");
    Ok(())
}

fn folder(url: &str) -> &str {
    url.strip_prefix("local:").unwrap()
}

/// Takes the local store's file lock, whose stored name is `turn`. The store answers nothing until the file is dropped.
fn stall(url: &str) -> File {
    let file_lock = File::options().append(true).open(format!("{}/turn", folder(url))).unwrap();
    file_lock.lock().unwrap();
    file_lock
}

fn poll_once(future: Pin<&mut impl Future>) {
    assert!(future.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

pub(crate) fn play_giving_up(url: &str, more: &[&str]) -> Result<()> {
    let (case, owner) = (more[0], more[1].parse::<OwnerId>().unwrap());
    let (runtime, other_runtime) = (one_thread(), one_thread());
    let locks = runtime.block_on(connect(url))?;
    say("open");
    let resume = Box::pin(locks.resume(case, owner, ttl(ENDLESS_MS)));
    match case {
        "polled once" => {
            let mut detach = Box::pin(runtime.block_on(resume)?.detach());
            let stalled = stall(url);
            runtime.block_on(async { poll_once(detach.as_mut()) });
            drop(detach);
            // The end of the runtime may wait for the store.
            std::thread::spawn(move || {
                other_runtime.block_on(clock::sleep(millis(200)));
                drop(stalled);
            });
        }
        "no runtime" => {
            let guard = runtime.block_on(resume)?;
            drop(runtime);
            drop(other_runtime.block_on(guard.detach()));
        }
        "one step" => {
            take_steps(
                url,
                1,
                &runtime,
                (resume, || async { locks.holder(&case.parse()?).await }),
            )?;
        }
        "two steps" => {
            take_steps(
                url,
                2,
                &runtime,
                (resume, || async { locks.holder(&case.parse()?).await }),
            )?;
        }
        // The keeper drops the store's call at its time limit.
        _ => {
            let store = runtime.block_on(Local::connect(folder(url)))?;
            let name = case.parse()?;
            let resume = Box::pin(store.resume(&name, owner, ttl(ENDLESS_MS)));
            take_steps(url, 2, &runtime, (resume, || store.holder(&name)))?;
        }
    }
    Ok(())
}

/// Lets the store do `steps` steps of a call, and drops the call before it has seen the last answer.
fn take_steps<T, R: Future<Output = Result<T>>>(
    url: &str,
    steps: usize,
    runtime: &Runtime,
    (mut call, read): (Pin<Box<impl Future>>, impl Fn() -> R),
) -> Result<()> {
    for _ in 0..steps {
        let (stalled, entered) = (stall(url), runtime.enter());
        poll_once(call.as_mut());
        drop((stalled, entered));
        // The store answers in order, so the step is done after this.
        one_thread().block_on(read())?;
    }
    Ok(())
}
