//! `cerrojo jobs`: the recorded runs of jobs.

use std::time::Duration;

use cerrojo::{AnyLocker, Forget, JobInfo, LockName, Occasion};
use serde_json::json;

use crate::{
    args::{JobsArgs, JobsCommand},
    escape,
    exit::{Exit, Failure},
    output::{self, Output, millis},
    runs::{job_json, rough, run_json},
    store,
};

/// Jobs per request, so that memory is bounded for any number of them.
const PAGE: usize = 500;

pub(crate) async fn run(args: JobsArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    let work = async |store: &AnyLocker| match args.command {
        None => list(store, output).await,
        Some(JobsCommand::Runs { name }) => print_runs(&store.job(name).await?, output),
        Some(JobsCommand::Check { name, max_age }) => {
            check(&store.job(name).await?, max_age, output)
        }
        Some(JobsCommand::Forget { name, which }) => {
            forget(store, &name, which.get(), output).await
        }
    };
    store::with(store, output, work).await
}

async fn list(store: &AnyLocker, output: Output) -> Result<Exit, Failure> {
    let mut after = None;
    loop {
        let mut page = store.jobs(after.as_ref(), PAGE).await?;
        for (job, last) in page.iter().filter_map(|job| Some((job, job.runs.first()?))) {
            output
                .answer(|| escape::line(&format!("{} for {last}", job.name)), || job_json(job))?;
        }
        if page.len() < PAGE {
            return Ok(Exit::Success);
        }
        after = page.pop().map(|last| last.name);
    }
}

fn print_runs(job: &JobInfo, output: Output) -> Result<Exit, Failure> {
    if job.runs.is_empty() && !output.is_json() {
        output::text(&(escape::line(&format!("{} has no recorded run", job.name)) + "\n"))?;
    }
    job.runs.iter().try_for_each(|run| output.answer(|| run.to_string(), || run_json(run)))?;
    Ok(if job.runs.is_empty() { Exit::Free } else { Exit::Success })
}

fn check(job: &JobInfo, max_age: Duration, output: Output) -> Result<Exit, Failure> {
    let (name, now, end) = (&job.name, job.now(), job.last_success().and_then(|run| run.ended_at));
    let period = job.last_success().and_then(|run| run.occasion.period());
    // On a store without a clock, one run with a wrong clock would otherwise silence this check for as long as it is ahead.
    let ahead = period.filter(|period| *period > now + Occasion::AHEAD_MAX);
    let ahead = ahead.or(end.filter(|end| end.since(now) > max_age));
    let (is_recent, text) = match end.map(|end| (ahead, now.since(end))) {
        None => (false, format!("{name} has no recorded success")),
        Some((Some(time), _)) => (
            false,
            format!("the last success of {name} is dated {time}, in the future: check the clocks"),
        ),
        Some((_, age)) if age > max_age => (
            false,
            format!(
                "{name} last succeeded {} ago, which is more than {}",
                rough(age),
                rough(max_age)
            ),
        ),
        Some((_, age)) => (true, format!("{name} last succeeded {} ago", rough(age))),
    };
    let last = job.runs.first().filter(|_| !is_recent).map(|last| format!("; last run: {last}"));
    let age_ms = end.map(|end| millis(now.since(end)));
    output.answer(
        || escape::line(&(text + &last.unwrap_or_default())),
        || json!({"name": name.as_str(), "ok": is_recent, "age_ms": age_ms, "job": job_json(job)}),
    )?;
    Ok(if is_recent { Exit::Success } else { Exit::Free })
}

async fn forget(
    store: &AnyLocker,
    name: &LockName,
    which: Forget,
    output: Output,
) -> Result<Exit, Failure> {
    let count = store.forget_runs(name, which).await?;
    let runs = if count == 1 { "run" } else { "runs" };
    output.answer(
        || escape::line(&format!("{count} {runs} of {name} forgotten")),
        || json!({"name": name.as_str(), "forgotten": count}),
    )?;
    Ok(Exit::Success)
}
