//! Readers and permits of the local store when their processes die or the machine sleeps. Linux only.

use std::{path::Path, time::Duration};

use cerrojo::{backend::local::Local, clock, spi::Inspect};
use cerrojo_testbed::{ClockSkew, Process};
use cerrojo_tests::runtime;
use libtest_mimic::{Failed, Trial};

use crate::{
    child::{LONG, child, open_talker, token_in},
    list::listed,
};

type Outcome = Result<(), Failed>;

pub(crate) fn tests() -> Vec<Trial> {
    listed(&[
        ("a_writer_enters_when_the_last_reader_is_killed", killed_readers),
        ("a_killed_holder_frees_only_its_own_permit", killed_permits),
        ("a_killed_writer_in_the_queue_keeps_no_reader_out", killed_waiter),
        ("a_detached_share_outlives_its_process_until_another_resumes_it", detached),
        ("a_suspend_of_the_machine_ends_no_share", suspended),
        ("a_refused_request_after_a_suspend_ends_no_lease", refused_after_suspend),
    ])
}

/// The TTL is longer than any test.
fn ask(share: &str, wait: Duration) -> String {
    format!("acquire job 600000 {} {share}", wait.as_millis())
}

fn granted(said: String) -> Result<u64, Failed> {
    Ok(token_in(&said).ok_or(said)?)
}

fn holder(store: &Path, share: &str) -> Result<Process, Failed> {
    let mut child = open_talker(store);
    granted(child.ask(&ask(share, Duration::ZERO), LONG)?)?;
    Ok(child)
}

fn is_refused(child: &mut Process, share: &str) -> Result<bool, Failed> {
    Ok(child.ask(&ask(share, Duration::ZERO), LONG)?.starts_with("error contended"))
}

/// A child that stands at this place in the queue, counted from 1.
fn waiter(store: &Path, share: &str, place: usize) -> Result<Process, Failed> {
    let mut child = open_talker(store);
    child.say(&ask(share, LONG * 2))?;
    runtime().block_on(async {
        let (store, job) = (Local::connect(store).await?, "job".parse()?);
        let queued = async {
            while store.waiters(&job).await?.len() < place {
                clock::sleep(Duration::from_millis(10)).await;
            }
            Ok(child)
        };
        clock::within(LONG, queued).await?
    })
}

fn kill(mut child: Process) -> Outcome {
    child.kill()?;
    Ok(())
}

fn killed_readers() -> Outcome {
    let site = tempfile::tempdir()?;
    let store = site.path().join("store");
    let (first, mut second) = (holder(&store, "shared")?, holder(&store, "shared")?);
    let last = holder(&store, "shared")?;
    let writer = waiter(&store, "exclusive", 1)?;
    kill(first)?;
    assert_eq!(second.ask("release job", LONG)?, "released");
    assert_eq!(second.ask("holders job", LONG)?, "shared");
    kill(last)?;
    granted(writer.line(LONG)?).map(drop)
}

fn killed_permits() -> Outcome {
    let site = tempfile::tempdir()?;
    let store = site.path().join("store");
    let (first, second) = (holder(&store, "1/3")?, holder(&store, "2/3")?);
    let (mut next, last) = (waiter(&store, "1/3", 1)?, waiter(&store, "2/3", 2)?);
    kill(first)?;
    granted(next.line(LONG)?)?;
    assert_eq!(next.ask("holders job", LONG)?, "2/3 1/3");
    kill(second)?;
    granted(last.line(LONG)?)?;
    assert_eq!(next.ask("holders job", LONG)?, "1/3 2/3");
    Ok(())
}

fn killed_waiter() -> Outcome {
    let site = tempfile::tempdir()?;
    let store = site.path().join("store");
    let (_reader, mut next) = (holder(&store, "shared")?, open_talker(&store));
    kill(waiter(&store, "exclusive", 1)?)?;
    granted(next.ask(&ask("shared", Duration::ZERO), LONG)?).map(drop)
}

fn detached() -> Outcome {
    let site = tempfile::tempdir()?;
    let store = site.path().join("store");
    let (mut first, mut writer) = (holder(&store, "shared")?, open_talker(&store));
    let owner = first.ask("owner job", LONG)?;
    assert_eq!(first.ask("detach job", LONG)?, "detached");
    kill(first)?;
    assert!(is_refused(&mut writer, "exclusive")?);
    let mut second = open_talker(&store);
    granted(second.ask(&format!("resume job {owner} 600000"), LONG)?)?;
    assert_eq!(writer.ask("holders job", LONG)?, "shared");
    kill(second)?;
    granted(writer.ask(&ask("exclusive", Duration::ZERO), LONG)?).map(drop)
}

fn on_machine(machine: &ClockSkew, store: &Path) -> Result<Process, Failed> {
    let child = Process::spawn(machine.apply(&mut child("talk", store, &["-"])))?;
    assert_eq!(child.line(LONG)?, "open");
    Ok(child)
}

/// A detached permit, so that no renewal comes first.
fn sleep_with_a_permit(machine: &ClockSkew, child: &mut Process) -> Outcome {
    granted(child.ask(&ask("1/2", Duration::ZERO), LONG)?)?;
    assert_eq!(child.ask("detach job", LONG)?, "detached");
    Ok(machine.set_suspended(Duration::from_secs(9 * 3_600))?)
}

fn suspended() -> Outcome {
    let (site, machine) = (tempfile::tempdir()?, ClockSkew::new()?);
    let store = site.path().join("store");
    let (mut first, mut second) = (on_machine(&machine, &store)?, on_machine(&machine, &store)?);
    granted(second.ask(&ask("1/2", Duration::ZERO), LONG)?)?;
    sleep_with_a_permit(&machine, &mut first)?;
    assert!(is_refused(&mut first, "1/2")?);
    assert_eq!(second.ask("state job", LONG)?, "Held");
    assert_eq!(second.ask("holders job", LONG)?, "1/2 1/2");
    Ok(())
}

/// The refusal undoes its transaction, which is the one that has noticed the suspend.
fn refused_after_suspend() -> Outcome {
    let (site, machine) = (tempfile::tempdir()?, ClockSkew::new()?);
    let mut child = on_machine(&machine, &site.path().join("store"))?;
    sleep_with_a_permit(&machine, &mut child)?;
    let refused = child.ask(&ask("1/5", Duration::ZERO), LONG)?;
    assert!(refused.starts_with("error invalid"), "{refused}");
    assert_eq!(child.ask("holders job", LONG)?, "1/2");
    Ok(())
}
