//! How long a lease of the local store stands when several processes know its owner id, and when requests come late. Linux only.

use std::{
    fs::{self, File},
    future::Future,
    path::PathBuf,
    time::Duration,
};

use cerrojo::{
    Break, ErrorKind, Instant, LockName, Locker, OwnerId, Ttl,
    backend::local::{Local, LocalLease},
    clock,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::Process;
use cerrojo_tests::runtime;
use futures_util::{FutureExt, future::try_join_all};
use libtest_mimic::{Failed, Trial};
use tempfile::TempDir;
use tokio::task::unconstrained;

use crate::{
    child::{LONG, open_talker, renewals_reach, token_in},
    list::listed,
};

type Outcome = Result<(), Failed>;

pub(crate) fn tests() -> Vec<Trial> {
    listed(&[
        // Proves: detached-lease
        ("a_detached_lease_outlives_the_process_that_acquired_it", detached_stands),
        // Proves: detached-lease
        ("a_resumed_lease_ends_with_its_new_process", resumed_follows_its_holder),
        ("a_short_renewal_takes_nothing_from_a_longer_one", longer_promise_stands),
        ("a_holder_that_wakes_after_its_loss_frees_nothing_that_was_renewed", late_holder),
        // Proves: detached-lease
        (
            "a_holder_that_has_seen_a_longer_promise_frees_nothing_after_its_loss",
            late_knowing_holder,
        ),
        // Proves: detached-lease
        ("what_ended_with_its_process_is_not_renewed", renewal_after_the_end),
        ("a_release_by_the_owner_id_ends_a_lease_that_is_being_renewed", release_by_owner),
        ("renewals_and_releases_overtake_a_crowd_of_requests", overtaking),
        // Proves: unknown-outcome
        ("what_was_given_up_behind_the_write_lock_is_never_done", given_up),
        // Proves: unknown-outcome
        (
            "a_process_that_wakes_after_its_time_limit_does_nothing_late",
            stopped_behind_the_write_lock,
        ),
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

    async fn locks(&self) -> Result<Locker<Local>, Failed> {
        Ok(Locker::new(Local::connect(self.store()).await?))
    }
}

fn job() -> LockName {
    "job".parse().unwrap()
}

fn ttl(millis: u64) -> Ttl {
    Ttl::millis(millis).unwrap()
}

/// For how long the lease stands by the store; none: it is free.
async fn ends_in<B: Inspect>(store: &B) -> Result<Option<Duration>, Failed> {
    Ok(store.holder(&job()).await?.and_then(|holder| holder.ends_in))
}

fn detached_stands() -> Outcome {
    let site = Site::new()?;
    let mut first = open_talker(&site.store());
    let held = token_in(&first.ask("acquire job 3000 0", LONG)?);
    let before = Instant::now();
    assert_eq!(first.ask("detach job", LONG)?, "detached");
    first.hang_up();
    first.wait(LONG)?;
    runtime().block_on(async {
        let next = site.locks().await?.acquire(job()).wait(LONG).await?;
        let stood = Instant::now().since(before);
        assert!(stood >= Duration::from_secs(3), "free after {stood:?} of its TTL");
        assert!(Some(next.token().get()) > held);
        Ok(())
    })
}

fn resumed_follows_its_holder() -> Outcome {
    let site = Site::new()?;
    let (mut first, mut second) = (open_talker(&site.store()), open_talker(&site.store()));
    let held = token_in(&first.ask("acquire job 60000 0", LONG)?);
    let owner = first.ask("owner job", LONG)?;
    assert_eq!(first.ask("detach job", LONG)?, "detached");
    let resumed = second.ask(&format!("resume job {owner} 60000"), LONG)?;
    assert_eq!(token_in(&resumed), held);
    first.kill()?;
    let mut next = open_talker(&site.store());
    let refused = next.ask("acquire job 60000 0", LONG)?;
    assert!(refused.starts_with("error contended"), "{refused}");
    next.say("acquire job 60000 20000")?;
    second.kill()?;
    assert!(token_in(&next.line(LONG)?) > held, "the end of its holder frees it at once");
    Ok(())
}

fn longer_promise_stands() -> Outcome {
    let site = Site::new()?;
    runtime().block_on(async {
        let (locks, store) = (site.locks().await?, Local::connect(site.store()).await?);
        let guard = locks.acquire(job()).ttl(ttl(3_000)).await?;
        let renewed = locks.renew(&job(), guard.owner(), ttl(600_000)).await?;
        assert_eq!(renewed.token(), guard.token());
        locks.renew(&job(), guard.owner(), ttl(3_000)).await?;
        renewals_reach(&guard, guard.renewals() + 2).await;
        let left = ends_in(&store).await?;
        assert!(left > Some(Duration::from_secs(500)), "{left:?} are left of 10 minutes");
        guard.release().await?;
        assert_eq!(ends_in(&store).await?, None);
        Ok(())
    })
}

fn late_holder() -> Outcome {
    let site = Site::new()?;
    let mut holder = open_talker(&site.store());
    holder.ask("acquire job 3000 0", LONG)?;
    let owner: OwnerId = holder.ask("owner job", LONG)?.parse()?;
    holder.freeze()?;
    runtime().block_on(async {
        let (locks, store) = (site.locks().await?, Local::connect(site.store()).await?);
        locks.renew(&job(), owner, ttl(600_000)).await?;
        clock::sleep(Duration::from_millis(3_100)).await;
        holder.thaw()?;
        let released = holder.ask("release job", LONG)?;
        assert!(released.starts_with("error lost"), "{released}");
        assert!(ends_in(&store).await?.is_some(), "freed under whoever renewed it");
        locks.release(&job(), owner).await?;
        assert_eq!(ends_in(&store).await?, None);
        Ok(())
    })
}

/// As [`late_holder`], but its own renewals go on for a while after the longer one.
fn late_knowing_holder() -> Outcome {
    let site = Site::new()?;
    let mut holder = open_talker(&site.store());
    holder.ask("acquire job 3000 0", LONG)?;
    let owner: OwnerId = holder.ask("owner job", LONG)?.parse()?;
    runtime().block_on(async {
        let (locks, store) = (site.locks().await?, Local::connect(site.store()).await?);
        locks.renew(&job(), owner, ttl(600_000)).await?;
        let before: u64 = holder.ask("renewals job", LONG)?.parse()?;
        holder.ask(&format!("renewals job {}", before + 2), LONG)?;
        holder.freeze()?;
        clock::sleep(Duration::from_millis(3_100)).await;
        holder.thaw()?;
        let released = holder.ask("release job", LONG)?;
        assert!(released.starts_with("error lost"), "{released}");
        assert!(ends_in(&store).await?.is_some(), "freed under whoever renewed it");
        Ok(locks.release(&job(), owner).await?)
    })
}

fn renewal_after_the_end() -> Outcome {
    let site = Site::new()?;
    let mut holder = open_talker(&site.store());
    holder.ask("acquire job 60000 0", LONG)?;
    let owner: OwnerId = holder.ask("owner job", LONG)?.parse()?;
    holder.kill()?;
    runtime().block_on(async {
        let locks = site.locks().await?;
        let renewed = locks.renew(&job(), owner, ttl(600_000)).await;
        let kind = renewed.map_err(|error| error.kind());
        assert_eq!(kind.err(), Some(ErrorKind::Lost), "promised, and free for the next");
        let resumed = locks.resume(&job(), owner, ttl(600_000)).await;
        assert_eq!(resumed.map_err(|error| error.kind()).err(), Some(ErrorKind::Lost));
        Ok(locks.try_acquire(job()).await?.release().await?)
    })
}

fn release_by_owner() -> Outcome {
    let site = Site::new()?;
    runtime().block_on(async {
        let (locks, name) = (site.locks().await?, job());
        for _ in 0..50 {
            let guard = locks.acquire(job()).ttl(ttl(10_000)).await?;
            let renewing = locks.renew(&name, guard.owner(), ttl(60_000));
            // Renewed before, in between, or not any more.
            let (released, _) = tokio::join!(locks.release(&name, guard.owner()), renewing);
            released?;
            assert!(locks.holder(&name).await?.is_none(), "released, and still held");
        }
        Ok(())
    })
}

/// Holds the store's write lock until the file is dropped.
fn take_write_lock(site: &Site) -> Result<File, Failed> {
    let write_lock = File::options().append(true).open(site.store().join("turn"))?;
    write_lock.lock()?;
    Ok(write_lock)
}

/// Sends a request while the write lock is held, and abandons it.
async fn give_up(site: &Site, request: impl Future) -> Outcome {
    let write_lock = take_write_lock(site)?;
    let answer = clock::within(Duration::from_millis(100), request).await;
    assert!(answer.is_err(), "answered without the write lock");
    write_lock.unlock()?;
    Ok(())
}

async fn grant(store: &Local, request: &Request) -> Result<LocalLease, Failed> {
    match store.acquire(request).await? {
        Acquired::Granted(lease) => Ok(lease),
        Acquired::Refused(refusal) => Err(format!("{refusal:?}").into()),
    }
}

/// All requests are sent while the write lock is held. The crowd's last request shows what has happened before it.
fn overtaking() -> Outcome {
    let site = Site::new()?;
    runtime().block_on(async {
        let store = Local::connect(site.store()).await?;
        let request = |name: &str| name.parse().map(|name| Request::new(name, ttl(60_000)));
        let (renewed, released) = (request("a")?, request("b")?);
        grant(&store, &renewed).await?;
        let mut lease = grant(&store, &released).await?;
        let names = (0..1_000).map(|number| format!("job/{number}")).chain(["b".to_owned()]);
        let crowd: Vec<_> = names.map(|name| request(&name)).collect::<Result<_, _>>()?;
        // Unlike `join_all`, this sends each request in turn.
        let mut crowd: Vec<_> = crowd.iter().map(|it| Box::pin(grant(&store, it))).collect();
        let write_lock = take_write_lock(&site)?;
        assert!(crowd.iter_mut().all(|it| unconstrained(it).now_or_never().is_none()));
        let (renewal, release, unlocked) = tokio::join!(
            biased;
            store.renew(renewed.name(), renewed.owner(), renewed.ttl()),
            lease.release(),
            async { write_lock.unlock() },
        );
        let (renewal, (), ()) = (renewal?, release?, unlocked?);
        let last = try_join_all(crowd).await?.pop().ok_or("no crowd")?;
        assert!(renewal.version() < last.version(), "the renewal came last");
        Ok(())
    })
}

/// Each kind of request in turn; what the store says afterwards is as if it had never been sent.
fn given_up() -> Outcome {
    let site = Site::new()?;
    runtime().block_on(async {
        let (store, other) =
            (Local::connect(site.store()).await?, Local::connect(site.store()).await?);
        let request = Request::new(job(), ttl(60_000));
        give_up(&site, store.acquire(&request)).await?;
        assert_eq!(ends_in(&other).await?, None, "a grant for nobody");

        let mut lease = grant(&store, &request).await?;
        let owner = request.owner();
        give_up(&site, store.resume(&job(), owner, ttl(600_000))).await?;
        give_up(&site, store.renew(&job(), owner, ttl(600_000))).await?;
        give_up(&site, lease.detach()).await?;
        give_up(&site, lease.renew()).await?;
        assert!(ends_in(&other).await? <= Some(Duration::from_secs(60)), "renewed late");

        give_up(&site, lease.release()).await?;
        give_up(&site, lease.abandon()).await?;
        give_up(&site, store.release(&job(), owner)).await?;
        give_up(&site, store.give_back(&job(), owner)).await?;
        give_up(&site, store.break_lock(&job(), Break::Now)).await?;
        give_up(&site, store.break_lock(&job(), Break::AtExpiry)).await?;
        give_up(&site, store.prune()).await?;
        let holder = other.holder(&job()).await?.ok_or("freed late")?;
        assert!(!holder.broken, "broken late");
        Ok(lease.release().await?)
    })
}

/// The kernel lists who waits for a lock with an arrow, and with its process id.
fn waits_for_the_write_lock(process: &Process) -> Result<bool, Failed> {
    let (locks, id) = (fs::read_to_string("/proc/locks")?, process.id().to_string());
    Ok(locks.lines().any(|line| line.contains("-> ") && line.split(' ').any(|word| word == id)))
}

/// Its time limit passes while it stands still: neither its caller nor its thread may go on where they stopped.
fn stopped_behind_the_write_lock() -> Outcome {
    let site = Site::new()?;
    let mut late = open_talker(&site.store());
    runtime().block_on(async {
        let locks = site.locks().await?;
        let guard = locks.acquire(job()).ttl(ttl(60_000)).await?;
        let write_lock = take_write_lock(&site)?;
        late.say("break job")?;
        while !waits_for_the_write_lock(&late)? {
            clock::sleep(Duration::from_millis(10)).await;
        }
        late.freeze()?;
        write_lock.unlock()?;
        clock::sleep(Duration::from_secs(5)).await;
        late.thaw()?;
        let said = late.line(LONG)?;
        let kind = ErrorKind::Unavailable.as_str();
        assert!(said.starts_with(&format!("error {kind}")), "{said}");
        let holder = locks.holder(&job()).await?.ok_or("broken late")?;
        assert_eq!(holder.token, Some(guard.token().get()));
        Ok(guard.release().await?)
    })
}
