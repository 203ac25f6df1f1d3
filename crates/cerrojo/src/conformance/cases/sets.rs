//! Several names at once.

use std::{path::Path, time::Duration};

use crate::{
    Break, Deadline, ErrorKind, Instant, LeaseState, Locker, clock,
    conformance::{
        checks::{PATIENCE, Verdict, check, soon},
        harness::Harness,
        site::{Scratch, Site},
    },
    spi::Backend,
};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const ROUNDS: usize = 3;
const PROCESSES: usize = 16;

// Proves: several-names
pub(super) async fn a_set_is_granted_whole_or_not_at_all<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    let taken = other.acquire("c").ttl(ttl).await?;
    let deadline = Deadline::after(Duration::from_millis(200));
    let refused = locker.acquire_all(["c", "a", "b"]).ttl(ttl).wait(deadline).await;
    let names_it =
        |e: &crate::Error| e.kind() == ErrorKind::Contended && e.to_string().contains("`c`");
    check!(refused.as_ref().is_err_and(names_it) && deadline.has_passed(), "{refused:?}");
    other.acquire_all(["a", "b"]).wait(PATIENCE).await?.release().await?;
    taken.release().await?;
    let all = locker.acquire_all(["c", "a", "b", "a"]).ttl(ttl).wait(PATIENCE).await?;
    let names: Vec<_> = all.iter().map(|guard| guard.name().as_str()).collect();
    check!(names == ["a", "b", "c"], "the set has {names:?}");
    for name in names {
        check!(other.try_acquire(name).await.is_err(), "`{name}` is free");
    }
    Ok(all.release().await?)
}

// Proves: several-names
pub(super) async fn a_set_is_lost_with_any_name_and_releases_the_rest<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, other) = (site.locker().await?, site.locker().await?);
    let all = locker.acquire_all(["a", "b", "c"]).ttl(site.short_ttl()).await?;
    other.break_lock(&"b".parse()?, Break::Now).await?;
    let ran = soon("lost", all.run(std::future::pending::<()>())).await?;
    check!(ran.is_err_and(|error| error.kind() == ErrorKind::Lost), "the work was not stopped");
    check!(all.state() == LeaseState::Lost && all.valid_until().is_none(), "{all:?}");
    check!(all.release().await.is_err_and(|e| e.kind() == ErrorKind::Lost), "the loss is hidden");
    Ok(other.acquire_all(["a", "b", "c"]).wait(PATIENCE).await?.release().await?)
}

// Proves: any-name
pub(super) async fn acquire_any_gets_one_name_and_leaves_the_others_free<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.short_ttl());
    let (names, first) = (["c", "a", "b"], other.acquire("c").ttl(ttl).await?);
    let free = locker.acquire_any(names).ttl(ttl).await?;
    check!(free.name().as_str() == "a", "{free:?} is not the first that was free");
    free.release().await?;
    let rest = other.acquire_all(["a", "b"]).ttl(ttl).wait(PATIENCE).await?;
    let refused = locker.acquire_any(names).wait(Duration::from_millis(100)).await;
    check!(
        refused.as_ref().is_err_and(|error| error.kind() == ErrorKind::Contended),
        "{refused:?}"
    );
    // Two names become free at once, while it waits.
    let releases = async {
        clock::sleep(Duration::from_millis(300)).await;
        rest.release().await
    };
    let (one, released) =
        tokio::join!(locker.acquire_any(names).ttl(site.long_ttl()).wait(PATIENCE), releases);
    let one = released.and(one)?;
    first.release().await?;
    for name in names.into_iter().filter(|name| *name != one.name().as_str()) {
        let free = other.try_acquire(name).await;
        check!(free.is_ok(), "`{name}` is not free beside {one:?}: {free:?}");
    }
    Ok(one.release().await?)
}

/// Three of the names, in an order that differs between processes and rounds.
fn set_of(process: usize, round: usize) -> Vec<&'static str> {
    let step = 1 + process % (NAMES.len() - 1);
    NAMES.into_iter().cycle().skip(process + round).step_by(step).take(3).collect()
}

/// Runs in a child process: adds one to the file of each name of its sets.
pub(crate) async fn count_in_sets<B: Backend>(
    locker: &Locker<B>,
    process: usize,
    folder: &Path,
) -> Verdict {
    for round in 0..ROUNDS {
        let set = set_of(process, round);
        let guards = locker.acquire_all(set.clone()).wait(PATIENCE * 4).await?;
        for file in set.iter().map(|name| folder.join(name)) {
            let count: usize = std::fs::read_to_string(&file)?.parse()?;
            clock::sleep(Duration::from_millis(1)).await;
            std::fs::write(&file, (count + 1).to_string())?;
        }
        guards.release().await?;
    }
    Ok(())
}

// Proves: several-names
pub(super) async fn overlapping_sets_of_16_processes_never_deadlock<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (folder, mut children) = (Scratch::new()?, Vec::new());
    NAMES.iter().try_for_each(|name| std::fs::write(folder.path().join(name), "0"))?;
    for _ in 0..PROCESSES {
        children.push(site.child().await?);
    }
    for (process, child) in children.iter_mut().enumerate() {
        child.start_counting_in_sets(process, folder.path())?;
    }
    let end = Instant::now() + PATIENCE * 4;
    for child in &mut children {
        child.counted_until(end).await?;
    }
    let sets =
        (0..PROCESSES).flat_map(|process| (0..ROUNDS).map(move |round| set_of(process, round)));
    for name in NAMES {
        let expected = sets.clone().filter(|set| set.contains(&name)).count();
        let counted: usize = std::fs::read_to_string(folder.path().join(name))?.parse()?;
        check!(counted == expected, "`{name}` counts {counted} of {expected}");
    }
    Ok(())
}
