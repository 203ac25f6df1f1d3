//! Connects Cerrojo to the servers of a job.

use cerrojo::AnyLocker;

use super::{Job, redis};
use crate::Result;

pub(super) async fn connect(job: &Job) -> Result<AnyLocker> {
    let url = match &job.url {
        Some(url) if job.format.is_none() => url.clone(),
        Some(url) => format!("{url}?{}", format(job)),
        None => redis_url(job),
    };
    Ok(AnyLocker::connect(&url).await?)
}

fn format(job: &Job) -> String {
    job.format.as_ref().map(|format| format!("format={format}")).unwrap_or_default()
}

/// Nodes that have just been started for this job have forgotten nothing: they vote at once.
fn redis_url(job: &Job) -> String {
    let format = format(job);
    match job.nodes.as_slice() {
        [one] => format!("{}?{format}", redis::url(*one)),
        nodes => {
            let hosts: Vec<_> = nodes.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            format!("redlock://{}?restart_grace_ms=0&{format}", hosts.join(","))
        }
    }
}
