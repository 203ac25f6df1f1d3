//! Jobs and their runs in the program's output. The JSON has the fields of the lock server's.

use std::time::Duration;

use cerrojo::{JobInfo, RunInfo};
use serde_json::{Value, json};

/// Lines on the last run, the last success if that is another run, and the schedule.
pub(crate) fn summary(job: &JobInfo) -> Vec<String> {
    let Some(last) = job.runs.first() else { return Vec::new() };
    let mut lines = vec![format!("last run: {last}")];
    match job.last_success() {
        Some(success) if success == last => {}
        Some(success) => lines.push(format!("last success: {success}")),
        None => lines.push("last success: none".to_owned()),
    }
    if let Some((schedule, next)) = job.schedule.as_ref().zip(last.next_period) {
        let late = job.now().since(next);
        let late = if late.is_zero() {
            String::new()
        } else {
            format!(", which began {} ago", rough(late))
        };
        lines.push(format!("schedule: {schedule}; next period: {next}{late}"));
    }
    lines
}

/// A length in its two greatest units.
pub(crate) fn rough(length: Duration) -> String {
    match length.as_secs() {
        0..60 => format!("{:.1} s", length.as_secs_f64()),
        secs @ 60..3_600 => format!("{} min {} s", secs / 60, secs % 60),
        secs @ 3_600..172_800 => format!("{} h {} min", secs / 3_600, secs / 60 % 60),
        secs => format!("{} d {} h", secs / 86_400, secs / 3_600 % 24),
    }
}

pub(crate) fn job_json(job: &JobInfo) -> Value {
    json!({
        "name": job.name.as_str(),
        "schedule": job.schedule,
        "kept_until": text(job.kept_until),
        "last_run": job.runs.first().map(run_json),
        "last_success": job.last_success().map(run_json),
    })
}

pub(crate) fn run_json(run: &RunInfo) -> Value {
    json!({
        "period": text(run.occasion.period()),
        "next_period": text(run.next_period),
        "key": run.occasion.key(),
        "attempt": run.attempt,
        "state": run.state.as_str(),
        "exit_code": run.state.exit_code(),
        "started_at": run.started_at.to_string(),
        "ended_at": text(run.ended_at),
        "owner": run.owner,
        "token": text(run.token),
        "store_id": text(run.store_id),
        "host": run.identity.host,
        "pid": run.identity.pid,
        "label": run.identity.label,
    })
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}
