//! The records of jobs. The server applies each change, so no client sees the owner id of another's run.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    link::Link,
    wire::{Text, encoded},
};
use crate::{
    Error, ErrorKind, Forget, JobInfo, LockName, Result, UtcTime,
    spi::{JobChange, JobChanged, RunStart, job::format},
};

/// How many jobs one request lists. The server reads the record of each.
const PAGE: usize = 100;

#[derive(Deserialize)]
struct Job {
    store_time: Option<Text<UtcTime>>,
    #[serde(flatten)]
    record: format::Job,
}

#[derive(Deserialize)]
struct Changed {
    count: usize,
    job: Job,
}

#[derive(Deserialize)]
struct Jobs {
    jobs: Vec<Named>,
    next: Option<Text<LockName>>,
}

#[derive(Deserialize)]
struct Named {
    name: Text<LockName>,
}

impl Job {
    fn info(self, name: &LockName) -> Result<JobInfo> {
        self.record.info(name, self.store_time.map(|time| time.0)).map_err(|why| {
            Error::new(
                ErrorKind::Corrupt,
                format!("the lock server's report on `{name}` cannot be read: {why}"),
            )
        })
    }
}

pub(super) async fn read(link: &Link, name: &LockName) -> Result<JobInfo> {
    link.get::<Job>(&format!("job?name={}&as_stored=true", encoded(name))).await?.info(name)
}

pub(super) async fn names(
    link: &Link,
    after: Option<&LockName>,
    limit: usize,
) -> Result<Vec<LockName>> {
    let (mut names, mut after) =
        (Vec::new(), after.map(|name| encoded(name).to_string()).unwrap_or_default());
    while let wanted @ 1.. = limit.saturating_sub(names.len()).min(PAGE) {
        let page: Jobs = link.get(&format!("jobs?limit={wanted}&after={after}")).await?;
        names.extend(page.jobs.into_iter().map(|job| job.name.0));
        let Some(next) = page.next else { break };
        after = encoded(&next.0).to_string();
    }
    Ok(names)
}

pub(super) async fn change(link: &Link, name: &LockName, change: &JobChange) -> Result<JobChanged> {
    let changed: Changed = match change {
        JobChange::Start(start) => link.post("start", &start_body(name, start)).await?,
        JobChange::End { owner, exit_code, took } => {
            let body = json!({
                "name": name.as_str(),
                "owner": owner.to_hex(),
                "exit_code": exit_code,
                "took": took.map(|took| format!("{}ms", took.as_millis())),
                "release": false,
            });
            link.post("finish", &body).await?
        }
        JobChange::Forget(which) => {
            let (field, value) = match which {
                Forget::All => ("all", json!(true)),
                Forget::From(period) => ("from", json!(Text(period))),
                Forget::Key(key) => ("key", json!(key)),
            };
            link.post_once("forget", &json!({"name": name.as_str(), field: value})).await?
        }
        // The server's own `prune` removes the records.
        JobChange::Prune(_) => return Ok(JobChanged { job: read(link, name).await?, count: 0 }),
    };
    Ok(JobChanged { job: changed.job.info(name)?, count: changed.count })
}

fn start_body(name: &LockName, start: &RunStart) -> Value {
    json!({
        "name": name.as_str(),
        "owner": start.holder.owner.to_hex(),
        "store_id": start.holder.store_id.map(Text),
        "period": start.occasion.period().map(Text),
        "next_period": start.next_period.map(Text),
        "key": start.occasion.key(),
        "schedule": start.schedule,
        "retries": start.retries,
        "host": start.holder.identity.host,
        "pid": start.holder.identity.pid,
        "label": start.holder.identity.label,
    })
}
