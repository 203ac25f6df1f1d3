//! Many holders at once.

use std::{
    fs::OpenOptions,
    io::Write,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::task::JoinSet;

use crate::{
    Instant, Locker, OwnerId, Share, Ttl, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check},
        child::Child,
        harness::Harness,
        site::{Scratch, Site, job},
    },
    spi::Backend,
};

const PERMITS: u32 = 3;
/// How long a process keeps its permit at least.
const HOLD: Duration = Duration::from_millis(40);

/// Two numbers that are equal whenever no writer is at work.
type Pair = [AtomicU64; 2];

// Proves: shares
pub(crate) async fn shares_in_a_crowd_never_show_a_half_written_value<H: Harness>(
    site: Site<H>,
) -> Verdict {
    const ROUNDS: u64 = 12;
    let (pair, mut tasks) = (Arc::<Pair>::default(), JoinSet::new());
    for _ in 0..3 {
        let locker = site.locker().await?;
        for share in [Share::Shared, Share::Exclusive, Share::Shared, Share::Shared] {
            let (locker, pair) = (locker.clone(), Arc::clone(&pair));
            tasks.spawn(async move {
                for round in 0..ROUNDS {
                    visit(&locker, &pair, share, round).await?;
                }
                Verdict::Ok(())
            });
        }
    }
    while let Some(verdict) = tasks.join_next().await {
        verdict??;
    }
    let counts = pair.each_ref().map(|part| part.load(SeqCst));
    check!(counts == [3 * ROUNDS; 2], "{counts:?} after {} writes", 3 * ROUNDS);
    Ok(())
}

/// Every third writer goes on as a reader.
async fn visit<B: Backend>(locker: &Locker<B>, pair: &Pair, share: Share, round: u64) -> Verdict {
    let [left, right] = pair;
    let mut guard = locker.acquire(job()?).share(share).wait(PATIENCE * 3).await?;
    let mut seen = left.load(SeqCst);
    if share.is_exclusive() {
        seen += 1;
        left.store(seen, SeqCst);
        clock::sleep(Duration::from_millis(1)).await;
        right.store(seen, SeqCst);
        if round.is_multiple_of(3) {
            guard.downgrade().await?;
        }
    }
    let half = right.load(SeqCst);
    clock::sleep(Duration::from_millis(1)).await;
    let after = left.load(SeqCst);
    check!(half == seen && after == seen, "`{share}` saw {seen}, {half}, and then {after}");
    Ok(guard.release().await?)
}

/// From when to when a process could rely on its permit, in nanoseconds of the machine's clock.
#[derive(Clone, Copy, Debug)]
struct Span {
    pid: u64,
    from: u64,
    to: u64,
}

/// Runs in a child process: takes a permit again and again, and writes each span to `log`.
pub(crate) async fn use_permits<B: Backend>(locker: &Locker<B>, ttl: Ttl, log: &Path) -> Verdict {
    let mut log = OpenOptions::new().append(true).open(log)?;
    let mut hold = HOLD;
    loop {
        // A call that was frozen half way may fail.
        let Ok(guard) = locker.acquire(job()?).permits(1, PERMITS).ttl(ttl).await else {
            clock::sleep(HOLD).await;
            continue;
        };
        let from = Instant::now();
        let to = guard.valid_until().map_or(from, |until| until.min(from + hold));
        let line = format!("{} {} {}\n", std::process::id(), from.as_nanos(), to.as_nanos());
        log.write_all(line.as_bytes())?;
        clock::sleep_until(to).await;
        drop(guard.release().await);
        // On a slow store, the others need longer to get in beside it.
        hold = (Instant::now().since(to) * 8).clamp(HOLD, HOLD * 20);
    }
}

fn spans(log: &Path) -> Result<Vec<Span>, Failure> {
    let span = |line: &str| {
        let mut numbers = line.strip_suffix('\n')?.split(' ').map(|word| word.parse().ok());
        Some(Span { pid: numbers.next()??, from: numbers.next()??, to: numbers.next()?? })
    };
    Ok(std::fs::read_to_string(log)?.split_inclusive('\n').filter_map(span).collect())
}

/// The greatest number of spans at one instant, from `since` on.
fn peak(spans: &[Span], since: u64) -> usize {
    let at = |now| spans.iter().filter(|span| (span.from..span.to).contains(&now)).count();
    spans.iter().map(|span| span.from).filter(|from| *from >= since).map(at).max().unwrap_or(0)
}

async fn all_permits_are_in_use(log: &Path) -> Verdict {
    let (since, total) = (Instant::now().as_nanos(), usize::try_from(PERMITS)?);
    let end = Instant::now() + PATIENCE * 2;
    while peak(&spans(log)?, since) < total {
        check!(Instant::now() < end, "never {PERMITS} holders at a time");
        clock::sleep(HOLD).await;
    }
    Ok(())
}

/// Whom a fault hits.
#[derive(Clone, Copy, Debug)]
enum Victim {
    /// The process that got a permit last.
    Holder,
    /// A random one.
    Any,
}

fn take(victim: Victim, children: &mut Vec<Child>, log: &Path) -> Result<Child, Failure> {
    let last = spans(log)?.last().map(|span| span.pid);
    let holder = children.iter().position(|child| Some(u64::from(child.pid())) == last);
    let random = usize::from_str_radix(&OwnerId::random().short(), 16)?.checked_rem(children.len());
    let index = holder.filter(|_| matches!(victim, Victim::Holder)).or(random);
    Ok(children.swap_remove(index.ok_or_else(|| Failure::new("no process is left"))?))
}

// Proves: shares
pub(crate) async fn shares_of_8_processes_never_exceed_the_permits_under_kills_and_stops<
    H: Harness,
>(
    site: Site<H>,
) -> Verdict {
    let (folder, mut children, mut deaths) = (Scratch::new()?, Vec::new(), Vec::new());
    let log = folder.path().join("spans");
    std::fs::write(&log, "")?;
    for _ in 0..8 {
        let mut child = site.child().await?;
        child.start_using_permits(site.short_ttl(), &log)?;
        children.push(child);
    }
    all_permits_are_in_use(&log).await?;
    let past_the_ttl = site.short_ttl().get() * 5 / 4;
    for (kill, stop, pause) in
        [(Victim::Any, Victim::Holder, past_the_ttl), (Victim::Holder, Victim::Any, HOLD * 3)]
    {
        let mut killed = take(kill, &mut children, &log)?;
        deaths.push((u64::from(killed.pid()), Instant::now().as_nanos()));
        killed.kill()?;
        let stopped = take(stop, &mut children, &log)?;
        stopped.freeze()?;
        clock::sleep(pause).await;
        stopped.thaw()?;
        children.push(stopped);
    }
    all_permits_are_in_use(&log).await?;
    let mut spans = spans(&log)?;
    for (pid, died) in deaths {
        spans
            .iter_mut()
            .filter(|span| span.pid == pid)
            .for_each(|span| span.to = span.to.min(died));
    }
    let peak = peak(&spans, 0);
    check!(peak == usize::try_from(PERMITS)?, "{peak} holders of {PERMITS} permits: {spans:?}");
    Ok(())
}
