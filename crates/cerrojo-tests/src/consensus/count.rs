//! Processes that all add to one counter, whatever happens meanwhile.

use std::{fs, io, time::Duration};

use cerrojo::{
    ErrorKind, FencedGuard, Instant, Locker, OwnerId, Result, clock,
    fence::{FileError, file::FencedFile},
};
use cerrojo_testbed::Process;
use tempfile::TempDir;

use super::{
    site::{Route, SLACK, Site},
    store::{Fenced, Store},
};
use crate::{
    child::{opened, say},
    faults::Breakable,
    test::{Outcome, runtime},
    time::{LONG, millis, ttl},
    waiter::NAME,
    waiter_process::Child,
};

const PROCESSES: usize = 8;
/// The TTL of the counting processes.
const TTL_MS: u64 = 3_000;
/// The time in which every process counts again once it reaches a majority: a TTL for dead sessions, and a few seconds
/// to elect a leader and reconnect.
const GOES_ON: Duration = Duration::from_secs(10);

/// How often each process has counted. In the file, these numbers follow the token of the last writer.
type Counts = [u64; PROCESSES];

/// The counting processes, and the folder of their file.
struct Counters {
    folder: TempDir,
    children: Vec<Process>,
}

impl Counters {
    fn start(urls: &[String; PROCESSES]) -> Outcome<Self> {
        let folder = tempfile::tempdir()?;
        let place = folder.path().join("count").display().to_string();
        let child =
            |(number, url): (usize, &String)| opened(&["count", url, &place, &number.to_string()]);
        let children = (0..PROCESSES).zip(urls).map(child).collect::<Outcome<_>>()?;
        Ok(Self { folder, children })
    }

    fn counts(&self) -> Outcome<Counts> {
        let place = self.folder.path().join("count");
        Ok(if place.exists() { read(&fs::read(place)?).1 } else { Counts::default() })
    }

    /// Waits until each process has counted twice more, and so has made a new request for the lock.
    async fn all_go_on(&self) -> Outcome {
        let (start, before) = (Instant::now(), self.counts()?);
        loop {
            let now = self.counts()?;
            if now.iter().zip(&before).all(|(now, before)| *now >= before + 2) {
                return Ok(());
            }
            let waited = Instant::now().since(start);
            if waited > GOES_ON + SLACK {
                return Err(format!("{before:?}, and {waited:?} later {now:?}").into());
            }
            clock::sleep(millis(10)).await;
        }
    }

    /// Ends the processes, and checks their reports against the file.
    fn finish(mut self) -> Outcome {
        self.children.iter_mut().for_each(Process::hang_up);
        let (mut counted, mut stays) = (Counts::default(), Vec::new());
        for (child, count) in self.children.iter().zip(&mut counted) {
            for line in child.rest(LONG)? {
                let stay = Stay::read(&line).ok_or(line)?;
                *count += u64::from(stay.has_counted);
                stays.push(stay);
            }
        }
        assert_eq!(self.counts()?, counted, "updates were lost");
        check(stays);
        Ok(())
    }
}

/// An interval in which a process believed that it held the lock.
#[derive(Clone, Copy, Debug)]
struct Stay {
    token: u64,
    from: Instant,
    to: Instant,
    has_counted: bool,
}

impl Stay {
    fn read(line: &str) -> Option<Self> {
        let parts: Vec<u64> = line.split(' ').map_while(|part| part.parse().ok()).collect();
        let [token, from, to, counted] = parts[..] else { return None };
        let [from, to] = [from, to].map(Instant::from_nanos);
        Some(Self { token, from, to, has_counted: counted == 1 })
    }

    fn say(self) {
        let Self { token, from, to, has_counted } = self;
        say(&format!("{token} {} {} {}", from.as_nanos(), to.as_nanos(), u8::from(has_counted)));
    }
}

/// Checks by the machine's clock that no two holds overlapped, and that tokens rose.
fn check(mut stays: Vec<Stay>) {
    stays.sort_by_key(|stay| stay.from);
    for two in stays.windows(2) {
        assert!(two[0].to <= two[1].from, "two at once: {two:?}");
        assert!(two[0].token < two[1].token, "tokens fell: {two:?}");
    }
}

fn read(bytes: &[u8]) -> (u64, Counts) {
    let text = String::from_utf8_lossy(bytes);
    let mut numbers = text.split(' ').map(|number| number.parse::<u64>().unwrap());
    let token = numbers.next().unwrap();
    (token, std::array::from_fn(|_| numbers.next().unwrap()))
}

fn written(token: u64, counts: &Counts) -> String {
    counts.iter().fold(token.to_string(), |text, count| format!("{text} {count}"))
}

/// Counts until its input ends.
pub(super) fn play<S: Store>(url: &str, more: &[&str]) -> Result<()> {
    let [place, number] = more else { panic!("count {more:?}") };
    let runtime = runtime();
    let locks = runtime.block_on(S::open(url))?;
    say("open");
    let (ended, mut end) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        drop(ended);
    });
    let file = FencedFile::at(*place).wait(LONG);
    runtime.block_on(async {
        loop {
            tokio::select! {
                _ = &mut end => return Ok(()),
                guard = enter(&locks) => count(guard?, &file, number.parse().unwrap()).await,
            }
        }
    })
}

/// Acquires the lock, and retries after every error but `Invalid`.
async fn enter(locks: &Locker<impl Fenced>) -> Result<FencedGuard> {
    loop {
        match locks.acquire(NAME).ttl(ttl(TTL_MS)).wait(LONG).await {
            Err(error) if error.kind() != ErrorKind::Invalid => clock::sleep(millis(20)).await,
            entered => return entered,
        }
    }
}

async fn count(guard: FencedGuard, file: &FencedFile, number: usize) {
    if let Some(from) = trusted_at(&guard) {
        stay(&guard, from, file, number).await.say();
    }
    // A lock that is not released now is released later, or ends with the session.
    drop(guard.release().await);
}

/// The present instant, if the guard is still valid.
fn trusted_at(guard: &FencedGuard) -> Option<Instant> {
    let now = Instant::now();
    guard.valid_until().map(|_| now)
}

/// Reads the counts and writes them back a moment later, even if the lock is lost by then.
async fn stay(guard: &FencedGuard, from: Instant, file: &FencedFile, number: usize) -> Stay {
    let (token, store) = (guard.token(), guard.store_id());
    let mut stay = Stay { token: token.get(), from, to: from, has_counted: false };
    let old = match file.read(token, store).await {
        Ok(old) => old,
        Err(error) => return refused(&error, stay),
    };
    clock::sleep(millis(2)).await;
    let (last, mut counts) = old.map_or((0, Counts::default()), |old| read(&old));
    assert!(last < stay.token, "{last} was there before {}", stay.token);
    counts[number] += 1;
    let text = written(stay.token, &counts);
    if let Err(error) = file.update(token, store, move |_| text).await {
        return refused(&error, stay);
    }
    stay.has_counted = true;
    stay.to = trusted_at(guard).unwrap_or(from);
    stay
}

/// The only acceptable error is the fence's refusal of a stale token.
fn refused(error: &FileError, stay: Stay) -> Stay {
    assert!(matches!(error, FileError::Stale(_)), "{error}");
    stay
}

/// Lets the processes count before, during and after a fault.
async fn through<S: Store>(
    site: &Site<S>,
    happens: impl AsyncFnOnce(&Counters) -> Outcome,
) -> Outcome {
    let counters = Counters::start(&std::array::from_fn(|_| site.url("")))?;
    counters.all_go_on().await?;
    happens(&counters).await?;
    counters.all_go_on().await?;
    counters.finish()
}

fn leader<S: Store>(site: &Site<S>) -> Outcome<&S::Server> {
    let cluster = site.servers.cluster();
    Ok(&S::nodes(cluster)[S::leader(cluster)?])
}

/// In each test of this file, no two of the eight processes believe that they hold the lock at the same instant,
/// and tokens rise. Each process acquires the lock again within 10 s of reaching a majority.
// Proves: one-holder, rising-tokens
pub async fn no_update_is_lost_when_the_leader_is_killed<S: Store>(site: Site<S>) -> Outcome {
    through(&site, async |counters| {
        let leader = leader(&site)?;
        leader.kill()?;
        counters.all_go_on().await?;
        Ok(leader.restart()?)
    })
    .await
}

// Proves: one-holder, rising-tokens
pub async fn no_update_is_lost_when_the_leader_is_frozen_for_ten_seconds<S: Store>(
    site: Site<S>,
) -> Outcome {
    through(&site, async |counters| {
        let (leader, start) = (leader(&site)?, Instant::now());
        leader.freeze()?;
        counters.all_go_on().await?;
        clock::sleep_until(start + Duration::from_secs(10)).await;
        Ok(leader.thaw()?)
    })
    .await
}

// Proves: one-holder, rising-tokens
pub async fn no_update_is_lost_when_servers_are_restarted_one_after_another<S: Store>(
    site: Site<S>,
) -> Outcome {
    through(&site, async |counters| {
        for server in site.servers.nodes() {
            server.restart()?;
            site.until_complete().await?;
            counters.all_go_on().await?;
        }
        Ok(())
    })
    .await
}

/// The lengths of network cuts: one shorter than a session, and one longer.
const CUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(7)];

// Proves: one-holder, rising-tokens
pub async fn no_update_is_lost_when_one_client_is_cut_off<S: Store>(site: Site<S>) -> Outcome {
    let route = Route::start(&site)?;
    let url = |number| if number == 0 { route.url(&site) } else { site.url("") };
    cut_off(&route, &std::array::from_fn(url)).await
}

// Proves: one-holder, rising-tokens
pub async fn no_update_is_lost_when_all_clients_are_cut_off<S: Store>(site: Site<S>) -> Outcome {
    let route = Route::start(&site)?;
    cut_off(&route, &std::array::from_fn(|_| route.url(&site))).await
}

/// Cuts the route, both silently and by refusing connections.
async fn cut_off(route: &Route, urls: &[String; PROCESSES]) -> Outcome {
    let counters = Counters::start(urls)?;
    counters.all_go_on().await?;
    for length in CUTS {
        for cut in [Route::hold, Route::refuse] {
            cut(route)?;
            clock::sleep(length).await;
            route.heal()?;
            counters.all_go_on().await?;
        }
    }
    counters.finish()
}

/// Causes `rounds` random faults of servers and clients while the processes count.
pub async fn through_many_faults<S: Store>(site: &Site<S>, rounds: u64) -> Outcome {
    through(site, async |counters| {
        for _ in 0..rounds {
            let drawn = OwnerId::random().to_hex();
            let number = |at: usize| usize::from_str_radix(&drawn[at..=at], 16);
            let length = millis(400) * u32::try_from(number(2)?)?;
            match number(0)? % 5 {
                0 => freeze(&counters.children[number(1)? % PROCESSES], length).await?,
                1 => kill_a_holder(site)?,
                kind => fail(site, number(1)? % 3, kind, length).await?,
            }
            counters.all_go_on().await?;
        }
        Ok(())
    })
    .await
}

async fn freeze(client: &Process, length: Duration) -> Outcome {
    client.freeze()?;
    clock::sleep(length).await;
    Ok(client.thaw()?)
}

fn kill_a_holder<S: Store>(site: &Site<S>) -> Outcome {
    let mut child = Child::open(&site.url(""))?;
    child.wait_for_lock(TTL_MS)?;
    child.granted()?;
    Ok(child.0.kill().map(drop)?)
}

async fn fail<S: Store>(site: &Site<S>, at: usize, kind: usize, length: Duration) -> Outcome {
    let server = &site.servers.nodes()[at];
    match kind {
        2 => server.kill()?,
        3 => server.stop()?,
        _ => server.freeze()?,
    }
    clock::sleep(length).await;
    if server.thaw().is_err() {
        server.restart()?;
    }
    site.until_complete().await
}
