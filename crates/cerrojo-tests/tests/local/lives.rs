//! What becomes of leases and tokens of the local store when the machine, its clock or the files are not what they were: containers with boot ids
//! of their own, restored backups, clocks that are set back, programs of the first release. Linux only.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use cerrojo_testbed::{ClockSkew, Process};
use libtest_mimic::{Failed, Trial};
use tempfile::TempDir;

use crate::{
    child::{LONG, Rising, child, open_talker, talker_of, token_in},
    list::listed,
};

type Outcome = Result<(), Failed>;

pub(crate) fn tests() -> Vec<Trial> {
    listed(&[
        // Proves: one-holder
        ("containers_with_boot_ids_of_their_own_exclude_each_other", containers),
        // Proves: rising-tokens
        ("a_restored_store_repeats_no_token", restored),
        // Proves: rising-tokens
        ("tokens_rise_while_the_clock_is_set_back", clock_set_back),
        // Proves: short-outage
        ("a_suspend_of_the_machine_ends_no_lease", suspended),
    ])
}

struct Site(TempDir);

impl Site {
    fn new() -> Result<Self, Failed> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn store(&self) -> PathBuf {
        self.0.path().join("store")
    }
}

fn in_container(folder: &Path, boot: &str) -> Process {
    let (child, said) = talker_of(folder, boot);
    assert_eq!(said, "open");
    child
}

fn granted(child: &mut Process, name: &str) -> Result<u64, Failed> {
    let said = child.ask(&format!("acquire {name} 60000 10000"), LONG)?;
    Ok(token_in(&said).ok_or(said)?)
}

fn containers() -> Outcome {
    let (site, mut tokens) = (Site::new()?, Rising::default());
    let mut first = in_container(&site.store(), "first");
    tokens.take(granted(&mut first, "job")?);
    for boot in ["second", "first", "third", "second"] {
        let mut other = in_container(&site.store(), boot);
        let refused = other.ask("acquire job 60000 0", LONG)?;
        assert!(refused.starts_with("error contended"), "{boot}: {refused}");
        tokens.take(granted(&mut other, "another")?);
        other.say("acquire job 60000 20000")?;
        assert_eq!(first.ask("release job", LONG)?, "released", "{boot}");
        tokens.take(token_in(&other.line(LONG)?).ok_or("not entered")?);
        assert_eq!(other.ask("release job", LONG)?, "released");
        assert_eq!(other.ask("release another", LONG)?, "released");
        tokens.take(granted(&mut first, "job")?);
    }
    Ok(())
}

/// Uses the store in a child process, so that this process has none of its files open.
fn use_and_close(folder: &Path, tokens: &mut Rising) -> Outcome {
    let mut child = open_talker(folder);
    for name in ["a", "b", "c"] {
        tokens.take(granted(&mut child, name)?);
    }
    child.hang_up();
    child.wait(LONG)?;
    Ok(())
}

fn restored() -> Outcome {
    let (site, mut tokens) = (Site::new()?, Rising::default());
    let files = ["locks.db", "locks.db-wal"];
    let (store, backup) = (site.store(), site.0.path().join("backup"));
    use_and_close(&store, &mut tokens)?;
    fs::create_dir(&backup)?;
    for file in files {
        fs::copy(store.join(file), backup.join(file))?;
    }
    for _ in 0..3 {
        use_and_close(&store, &mut tokens)?;
        fs::remove_file(store.join("locks.db-shm"))?;
        for file in files {
            fs::copy(backup.join(file), store.join(file))?;
        }
    }
    use_and_close(&store, &mut tokens)
}

fn clock_set_back() -> Outcome {
    let (site, skew, mut tokens) = (Site::new()?, ClockSkew::new()?, Rising::default());
    let mut child = Process::spawn(skew.apply(&mut child("talk", &site.store(), &["-"])))?;
    assert_eq!(child.line(LONG)?, "open");
    for days in [0_i64, -2, 3, -400, 0] {
        skew.set_nanos(days * 86_400_000_000_000)?;
        for _ in 0..3 {
            tokens.take(granted(&mut child, "job")?);
            assert_eq!(child.ask("release job", LONG)?, "released");
        }
    }
    Ok(())
}

/// Holders and waiters have slept alike. The TTL runs on afterwards.
fn suspended() -> Outcome {
    let (site, machine) = (Site::new()?, ClockSkew::new()?);
    let start = || -> Result<Process, Failed> {
        let child = Process::spawn(machine.apply(&mut child("talk", &site.store(), &["-"])))?;
        assert_eq!(child.line(LONG)?, "open");
        Ok(child)
    };
    let (mut holder, mut other) = (start()?, start()?);
    let mut held = token_in(&holder.ask("acquire job 6000 0", LONG)?);
    assert!(token_in(&holder.ask("acquire detached 600000 0", LONG)?).is_some());
    assert_eq!(holder.ask("detach detached", LONG)?, "detached");
    for hours in [1, 9, 100] {
        machine.set_suspended(Duration::from_secs(hours * 3_600))?;
        assert_eq!(holder.ask("state job", LONG)?, "Held", "after {hours} hours");
        for name in ["job", "detached"] {
            let refused = other.ask(&format!("acquire {name} 6000 0"), LONG)?;
            assert!(refused.starts_with("error contended"), "{name}: {refused}");
        }
        let renewals: u64 = holder.ask("renewals job", LONG)?.parse()?;
        holder.ask(&format!("renewals job {}", renewals + 2), LONG)?;
        assert_eq!(holder.ask("state job", LONG)?, "Held", "after {hours} hours");
    }
    // A process that is stopped while the machine runs still loses its lock.
    holder.freeze()?;
    let next = token_in(&other.ask("acquire job 6000 25000", LONG)?);
    assert!(next > held, "{next:?} after {held:?}");
    held = next;
    holder.thaw()?;
    assert_eq!(holder.ask("state job", LONG)?, "Lost");
    assert_eq!(other.ask("release job", LONG)?, "released");
    // This waits, because the lost guard stays first in the locker's queue until the keeper has run.
    let answer = holder.ask("acquire job 6000 25000", LONG)?;
    assert!(token_in(&answer) > held, "{answer}");
    Ok(())
}
