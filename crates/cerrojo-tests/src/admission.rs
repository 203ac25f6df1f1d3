//! Holds a new test back while the machine is overloaded.
//!
//! No fixed number of tests at once fits: a dozen that wait cost nothing, and a dozen that compute make each other miss
//! their TTLs. The kernel's run queue also shows the load of other test programs.

use std::{
    fs,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use cerrojo::Instant;

/// This many tests of a program run under any load.
const RUNNING_MIN: usize = 3;
/// With more runnable threads for each core, the machine is overloaded.
const THREADS_PER_CORE: usize = 3;
/// A test starts after three calm samples in a row. By then the load of the previous test shows.
const CALM_SAMPLES: usize = 3;
const BETWEEN_SAMPLES: Duration = Duration::from_millis(20);
/// The delay counts towards the time limit of a conformance case.
const DELAY_MAX: Duration = Duration::from_secs(30);

static RUNNING: AtomicUsize = AtomicUsize::new(0);
static STARTING: Mutex<()> = Mutex::new(());

/// Counts a test as running until it is dropped.
pub(crate) struct Admission(());

impl Admission {
    /// Blocks the thread until one more test may start.
    pub(crate) fn wait() -> Self {
        let end = Instant::now() + DELAY_MAX;
        let _starting = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut calm = 0;
        while calm < CALM_SAMPLES
            && RUNNING.load(Ordering::Relaxed) >= RUNNING_MIN
            && Instant::now() < end
        {
            thread::park_timeout(BETWEEN_SAMPLES);
            calm = if is_overloaded() { 0 } else { calm + 1 };
        }
        RUNNING.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// In a container both numbers are the host's, so they still fit each other.
fn is_overloaded() -> bool {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    // The first line is the sum of all cores.
    let cores = stat.matches("\ncpu").count();
    let runnable = stat.lines().find_map(|line| line.strip_prefix("procs_running ")?.parse().ok());
    runnable > Some(cores * THREADS_PER_CORE)
}
