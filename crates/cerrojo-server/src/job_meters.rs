//! The metrics of jobs. They come from the store, so they cover the runs of all clients.
//!
//! They do not pass the recorder, which cannot drop the series of a forgotten job, or hide a name from one client.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cerrojo::{
    AnyLocker, ErrorKind, Instant, JobInfo, LockName, Occasion, Result, RunState, UtcTime, clock,
};

use crate::mutex::Mutex;

/// The name and the help text of each gauge, in the order of [`values`].
const GAUGES: [(&str, &str); 3] = [
    ("cerrojo_job_last_success_timestamp_seconds", "The end of the last success, or 0."),
    ("cerrojo_job_next_period_timestamp_seconds", "The period after the last one that has a run."),
    ("cerrojo_job_failed", "1 if the last run that has ended failed or died."),
];
/// For how long one listing of the store serves, unless a run changes through this server.
const REUSED_FOR: Duration = Duration::from_secs(30);
/// How long a scrape waits for a listing. Then it gets the one before.
const SCRAPE_WAIT: Duration = Duration::from_secs(1);
/// Only so many jobs have metrics, the first by name.
const JOBS_MAX: usize = 10_000;
const PAGE: usize = 500;

type Row = (LockName, [Option<u64>; 3]);

#[derive(Debug, Default)]
pub(crate) struct JobMeters {
    rows: Arc<Mutex<Vec<Row>>>,
    /// When the last listing began, and how long it took. It is locked during a listing.
    last: Arc<tokio::sync::Mutex<Option<(Instant, Duration)>>>,
    is_invalid: AtomicBool,
}

impl JobMeters {
    /// Ends the reuse of the last listing. Listings still take at most a tenth of the time.
    pub(crate) fn invalidate(&self) {
        self.is_invalid.store(true, Ordering::Relaxed);
    }

    /// The metrics, in the text format of Prometheus.
    pub(crate) async fn render(&self, locker: AnyLocker, may_see: impl Fn(&str) -> bool) -> String {
        self.refresh(locker).await;
        let (rows, mut text) = (self.rows.lock(), String::new());
        for (column, (gauge, help)) in GAUGES.into_iter().enumerate() {
            text += &format!("# HELP {gauge} {help}\n# TYPE {gauge} gauge\n");
            for (name, values) in rows.iter().filter(|(name, _)| may_see(name.as_str())) {
                if let Some(Some(value)) = values.get(column) {
                    let name = name.as_str().replace('\\', r"\\").replace('"', "\\\"");
                    text += &format!("{gauge}{{lock=\"{name}\"}} {value}\n");
                }
            }
        }
        text
    }

    /// After an error the old values stay, so the alarm for a missed run still fires.
    async fn refresh(&self, locker: AnyLocker) {
        let (Ok(mut last), start) = (Arc::clone(&self.last).try_lock_owned(), Instant::now())
        else {
            return;
        };
        let pause =
            if self.is_invalid.load(Ordering::Relaxed) { Duration::ZERO } else { REUSED_FOR };
        if last.is_some_and(|(began, took)| start < began + pause.max(took * 10)) {
            return;
        }
        self.is_invalid.store(false, Ordering::Relaxed);
        let rows = Arc::clone(&self.rows);
        let listing = tokio::spawn(async move {
            match list(&locker).await {
                Ok(listed) => *rows.lock() = listed,
                // The store keeps no runs.
                Err(error) if error.kind() == ErrorKind::Invalid => {}
                Err(error) => tracing::warn!(%error, "the metrics of jobs are out of date"),
            }
            *last = Some((start, Instant::now().since(start)));
        });
        drop(clock::within(SCRAPE_WAIT, listing).await);
    }
}

async fn list(locker: &AnyLocker) -> Result<Vec<Row>> {
    let mut rows: Vec<Row> = Vec::new();
    loop {
        let page = locker.jobs(rows.last().map(|(name, _)| name), PAGE).await?;
        rows.extend(page.iter().map(|job| (job.name.clone(), values(job))));
        if page.len() < PAGE || rows.len() >= JOBS_MAX {
            return Ok(rows);
        }
    }
}

fn values(job: &JobInfo) -> [Option<u64>; 3] {
    let seconds = |time: UtcTime| time.as_millis() / 1_000;
    let ended = job.runs.iter().find(|run| run.state != RunState::Running);
    // A run of a clock that is ahead may stop the schedule. It must not also silence the alerts.
    let limit = Some(job.now() + Occasion::AHEAD_MAX);
    let reached = || job.runs.iter().filter(|run| run.occasion.period() <= limit);
    let success =
        reached().find(|run| run.state == RunState::Succeeded && Some(run.started_at) <= limit);
    let is_scheduled = job.runs.first().is_some_and(|run| run.next_period.is_some());
    [
        Some(success.and_then(|run| run.ended_at).map_or(0, seconds)),
        is_scheduled.then(|| reached().find_map(|run| run.next_period).map_or(0, seconds)),
        Some(ended.is_some_and(|run| run.state != RunState::Succeeded).into()),
    ]
}
