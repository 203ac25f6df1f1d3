//! Records the stalls of the machine itself, which are faults like the others.

use std::{
    fs, io,
    num::NonZero,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use cerrojo::Instant;

use crate::{
    history::{Delay, HistoryFile, Note, Transcript},
    interrupt,
};

const WHAT: &str = "the machine stalls";

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A thread that wakes this late shows a stall.
const LATE_MIN: Duration = Duration::from_millis(40);

/// With more threads for each core that want to run, a call may miss its limit although this thread wakes in time. The count
/// of a machine that still has idle time reaches half of it.
const RUNNABLE_MAX: usize = 10;

/// Runs `work`, and watches the machine meanwhile.
pub(super) fn watched<T>(history: &HistoryFile, work: impl FnOnce() -> T) -> T {
    /// Also ends the watch after a panic.
    struct End<'a>(&'a AtomicBool);

    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        // A signal or a full disk ends the work too.
        scope.spawn(|| drop(watch(history, &has_ended)));
        let _end = End(&has_ended);
        work()
    })
}

/// For how much of the run the machine stalled.
pub(super) fn percent(transcript: &Transcript) -> u64 {
    let stalls = transcript.delays.iter().filter(|delay| delay.what == WHAT);
    let stalled_ns: u64 = stalls.map(|stall| stall.until_ns - stall.at_ns).sum();
    let end_ns = transcript.history.steps.last().map_or(0, |step| step.at_ns);
    (stalled_ns * 100)
        .checked_div(end_ns.saturating_sub(transcript.history.origin_ns()))
        .unwrap_or(0)
}

fn watch(history: &HistoryFile, has_ended: &AtomicBool) -> io::Result<()> {
    let runnable_max = RUNNABLE_MAX * thread::available_parallelism().map_or(1, NonZero::get);
    let (mut last, mut stalled_since) = (Instant::now(), None);
    loop {
        let is_last = has_ended.load(Ordering::Relaxed);
        interrupt::sleep(LOOK_EVERY)?;
        let now = Instant::now();
        let stalls = now.since(last) >= LOOK_EVERY + LATE_MIN || runnable() > Some(runnable_max);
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

/// How many threads run now, or wait for a core.
fn runnable() -> Option<usize> {
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    load.split(' ').nth(3)?.split_once('/')?.0.parse().ok()
}
