//! Records the stalls of the machine itself, and those that a server logs. They are faults like the others.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use cerrojo::Instant;

use crate::{
    history::{Delay, HistoryFile, Note, Transcript},
    interrupt,
    servers::Servers,
};

const WHAT: &str = "the machine stalls";

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A thread that wakes this late shows a stall.
const LATE_MIN: Duration = Duration::from_millis(40);

/// A thread that only sleeps wakes in time even on an overloaded machine. So the watching thread also works now and then.
const WORK: Duration = Duration::from_millis(6);
const WORK_EVERY: Duration = Duration::from_millis(250);

/// If that work is slowed down by this factor, a call may miss its limit.
const SLOWDOWN_MAX: u32 = 5;

/// A longer time between two readings of the clock was spent without a core.
const READING_MAX: Duration = Duration::from_micros(50);

const OF_SERVER: &str = "the server makes a write wait";
/// SeaweedFS logs a write's wait a second after it has begun. The write then pauses for up to 6 s more.
const LOGGED_AFTER: Duration = Duration::from_millis(1_500);
const LOGGED_BEFORE: Duration = Duration::from_secs(6);
const READ_LOG_EVERY: Duration = Duration::from_millis(250);

/// Calls `run`, and watches the machine and the servers meanwhile.
pub(super) fn watched<T>(
    history: &HistoryFile,
    servers: Option<&dyn Servers>,
    run: impl FnOnce() -> T,
) -> T {
    /// Also ends the watch after a panic.
    struct End<'a>(&'a AtomicBool);

    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        // A signal or a full disk ends the run too.
        scope.spawn(|| drop(watch(history, &has_ended)));
        scope.spawn(|| drop(servers.map(|servers| watch_log(history, servers, &has_ended))));
        let _end = End(&has_ended);
        run()
    })
}

/// For how much of the run the machine or a server stalled.
pub(super) fn percent(transcript: &Transcript) -> u64 {
    let stalls = transcript.delays.iter().filter(|delay| [WHAT, OF_SERVER].contains(&&*delay.what));
    let mut spans: Vec<_> = stalls.map(|stall| (stall.at_ns, stall.until_ns)).collect();
    spans.sort_unstable();
    // The machine's stalls may overlap the server's.
    let (stalled_ns, _) =
        spans.into_iter().fold((0, 0), |(sum, counted_to): (u64, u64), (at, until)| {
            (sum + until.saturating_sub(at.max(counted_to)), counted_to.max(until))
        });
    let end_ns = transcript.history.steps.last().map_or(0, |step| step.at_ns);
    (stalled_ns * 100)
        .checked_div(end_ns.saturating_sub(transcript.history.origin_ns()))
        .unwrap_or(0)
}

fn watch(history: &HistoryFile, has_ended: &AtomicBool) -> io::Result<()> {
    let (mut last, mut stalled_since) = (Instant::now(), None);
    let (mut work_at, mut is_overloaded) = (last, false);
    loop {
        let is_last = has_ended.load(Ordering::Relaxed);
        interrupt::sleep(LOOK_EVERY)?;
        let is_late = Instant::now().since(last) >= LOOK_EVERY + LATE_MIN;
        if Instant::now() >= work_at {
            (work_at, is_overloaded) = (Instant::now() + WORK_EVERY, work() >= WORK * SLOWDOWN_MAX);
        }
        let (now, stalls) = (Instant::now(), is_late || is_overloaded);
        stalled_since = stalled_since.or(stalls.then_some(last));
        if let Some(since) = stalled_since.take_if(|_| is_last || !stalls) {
            let (at_ns, until_ns, what) = (since.as_nanos(), now.as_nanos(), WHAT.to_owned());
            history.note(Note::Delay(Delay { at_ns, until_ns, what, ..Delay::default() }))?;
        }
        if is_last {
            return Ok(());
        }
        last = now;
    }
}

fn watch_log(
    history: &HistoryFile,
    servers: &dyn Servers,
    has_ended: &AtomicBool,
) -> io::Result<()> {
    let (mut last, mut stall) = (Instant::now(), None::<Delay>);
    loop {
        let is_last = has_ended.load(Ordering::Relaxed);
        interrupt::sleep(READ_LOG_EVERY)?;
        let now = Instant::now();
        if servers.has_stalled() {
            let (at_ns, what) = ((last - LOGGED_AFTER).as_nanos(), OF_SERVER.to_owned());
            let stall =
                stall.get_or_insert(Delay { at_ns, what, on: servers.names(), ..Delay::default() });
            stall.until_ns = (now + LOGGED_BEFORE).as_nanos();
        }
        if let Some(stall) = stall.take_if(|stall| is_last || stall.until_ns < now.as_nanos()) {
            history.note(Note::Delay(stall))?;
        }
        if is_last {
            return Ok(());
        }
        last = now;
    }
}

/// Keeps a core busy for [`WORK`], and returns how long that has taken.
fn work() -> Duration {
    let start = Instant::now();
    let (mut last, mut worked) = (start, Duration::ZERO);
    while worked < WORK {
        let now = Instant::now();
        worked += now.since(last).min(READING_MAX);
        last = now;
    }
    last.since(start)
}
