//! How often a client waits for its store, one wait after the other. A proxy counts that, so the machine's speed does not matter.

use std::{
    io::{Read, Write},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, Deadline, OwnerId, clock};
use cerrojo_testbed::{Proxy, RoundTrips};

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    store::{self, Running, Store},
};

const ASKS: &str = "the least of several counts, with TCP's handshake, without TLS or a password";
const NAME: &str = "bench";
const COLD: &str = "cold start to the grant";
const FIGURES: [&str; 6] =
    [COLD, "acquire", "release", "hand-off", "acquire after a pause", "hand-off after a long wait"];

/// A process that stalls can only raise a count.
const ATTEMPTS: usize = 3;
/// Time for the requests of one step to end before the next is counted.
const SETTLING: Duration = Duration::from_millis(20);
/// Longer than a twentieth of the default TTL, after which a store with sessions takes a client as idle. It ends before a waiter's
/// first heartbeat on Redis, which comes after 2 s.
const LONG: Duration = Duration::from_millis(1_700);
/// An attempt that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A store with a proxy in front of each server.
pub(super) struct Counted {
    store: Running,
    proxies: Vec<Proxy>,
    /// The end of the URL.
    options: &'static str,
}

pub(super) fn question(args: &Args) -> Result<Question> {
    let mut question = Question::new(args, "round-trips", ASKS)?;
    let folder = question.folder.path().to_owned();
    for store in args.stores().filter(|store| store.has_server()) {
        let ready = (store == Store::ZooKeeper).then_some("?waiters=ready");
        for options in [""].into_iter().chain(ready) {
            let (folder, name) =
                (folder.clone(), format!("the library{}", options.replace('?', ", ")));
            let measure = move || Counted::start(store, options, &folder)?.of_library();
            question.add_in(store.name(), name, Vec::new(), measure);
        }
        for build in question.builds_with(store, args.programs()?) {
            let (folder, name) = (folder.clone(), build.name("cerrojo run"));
            let measure = move || Counted::start(store, "", &folder)?.of_run(&build.path);
            question.add_in(store.name(), name, Vec::new(), measure);
        }
    }
    Ok(question)
}

/// As the name of a scheduled job, of which ZooKeeper keeps nothing after a minute.
fn unused_name() -> String {
    OwnerId::random().to_hex()
}

impl Counted {
    pub(super) fn start(store: Store, options: &'static str, folder: &Path) -> Result<Self> {
        let store = store.start(folder)?;
        let proxies = store.ports().into_iter().map(Proxy::start).collect::<Result<_, _>>()?;
        Ok(Self { store, proxies, options })
    }

    pub(super) fn url(&self) -> String {
        self.store.url_at(&Vec::from_iter(self.proxies.iter().map(Proxy::port))) + self.options
    }

    /// The round trips of an operation, at the server that had most.
    pub(super) async fn count<T>(
        &self,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<(u32, T)> {
        clock::sleep(SETTLING).await;
        let counts = self.proxies.iter().map(Proxy::count_round_trips);
        let counts = counts.collect::<Result<Vec<_>, _>>()?;
        let done = operation.await?;
        let counts = counts.into_iter().map(RoundTrips::stop).collect::<Result<Vec<_>, _>>()?;
        Ok((counts.into_iter().max().unwrap_or_default(), done))
    }

    fn of_library(&self) -> Result<Measurement> {
        let mut fewest = [u32::MAX; FIGURES.len()];
        for _ in 0..ATTEMPTS {
            let attempt = async { clock::within(TIMEOUT, self.attempt()).await };
            let counts = store::two_workers()?.block_on(attempt)??;
            fewest.iter_mut().zip(counts).for_each(|(least, count)| *least = count.min(*least));
        }
        let figures = FIGURES.into_iter().zip(fewest);
        Ok(figures.fold(Measurement::default(), |measurement, (figure, count)| {
            measurement.figure(figure, "", vec![count.into()])
        }))
    }

    /// Counts each of the [`FIGURES`] once.
    async fn attempt(&self) -> Result<[u32; FIGURES.len()]> {
        let url = self.url();
        // The first client of a store sets it up, which is no part of a cold start.
        let other = AnyLocker::connect(&url).await?;
        other.acquire(NAME).await?.release().await?;
        let start = async {
            let locks = AnyLocker::connect(&url).await?;
            Ok((locks.acquire(unused_name()).await?, locks))
        };
        let (cold, (guard, locks)) = self.count(start).await?;
        guard.release().await?;
        locks.acquire(NAME).await?.release().await?;
        let acquire = async || self.count(async { Ok(locks.acquire(NAME).await?) }).await;
        let (warm, guard) = acquire().await?;
        let (release, ()) = self.count(async { Ok(guard.release().await?) }).await?;
        // A locker's first wait may open a connection.
        let guard = self.hand_off(other.acquire(NAME).await?, &locks, Duration::ZERO).await?.1;
        let guard = self.hand_off(guard, &other, Duration::ZERO).await?.1;
        let (hand_off, guard) = self.hand_off(guard, &locks, Duration::ZERO).await?;
        let (after_wait, guard) = self.hand_off(guard, &other, LONG).await?;
        guard.release().await?;
        clock::sleep(LONG).await;
        let (after_pause, guard) = acquire().await?;
        guard.release().await?;
        for locker in [locks, other] {
            locker.close(Deadline::after(TIMEOUT)).await?;
        }
        Ok([cold, warm, release, hand_off, after_pause, after_wait])
    }

    /// Counts from the holder's call of `release` to the grant of a waiter that has waited that long.
    async fn hand_off(
        &self,
        held: AnyGuard,
        next: &AnyLocker,
        wait: Duration,
    ) -> Result<(u32, AnyGuard)> {
        let waiter = next.clone();
        let waiter = tokio::spawn(async move { waiter.acquire(NAME).await });
        while next.waiters(NAME).await?.is_empty() {
            clock::sleep(Duration::from_millis(1)).await;
        }
        clock::sleep(wait).await;
        let hand_off = async {
            let release = tokio::spawn(async move { held.release().await });
            Ok((waiter.await??, release))
        };
        let (count, (guard, release)) = self.count(hand_off).await?;
        release.await??;
        Ok((count, guard))
    }

    fn of_run(&self, program: &Path) -> Result<Measurement> {
        let mut fewest = u32::MAX;
        // The first run sets the store up.
        for _ in 0..=ATTEMPTS {
            let mut run = Command::new(program);
            run.args(["--store", &self.url(), "run", &unused_name(), "--quiet", "--", "cat"]);
            let granted = async {
                let mut child = run.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
                child.stdin.as_mut().ok_or("no input")?.write_all(b"\n")?;
                child.stdout.as_mut().ok_or("no output")?.read_exact(&mut [0])?;
                Ok(child)
            };
            let (count, mut child) = store::one_thread()?.block_on(self.count(granted))?;
            // This closes the input, which ends `cat`.
            child.wait()?;
            fewest = fewest.min(count);
        }
        Ok(Measurement::default().figure(COLD, "", vec![fewest.into()]))
    }
}
