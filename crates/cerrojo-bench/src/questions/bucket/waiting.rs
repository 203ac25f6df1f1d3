//! What holding and waiting cost in requests, and how long a hand-off takes. Each name has one holder and one waiter.

use std::time::Duration;

use cerrojo::{Instant, clock};
use cerrojo_testbed::{BucketServer, Cloud, Relay};
use tokio::task::JoinSet;

use super::{super::redis::length, connect};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    store,
};

const NAMES: u32 = 1_000;

pub(in super::super) fn question(args: &Args) -> Result<Question> {
    let asks = "1,000 names with a TTL of 30 s, on the testbed's server for Google";
    let mut question = Question::new(args, "bucket-waiting", asks)?;
    for (name, options, wait_ms) in [
        ("held for 1 to 2 s", "", 1_000),
        ("held for 45 s", "", 45_000),
        ("45 s, poll_ms=1000", "&poll_ms=1000", 45_000),
    ] {
        let wait = length(args, wait_ms);
        question.add(name, move || store::two_workers()?.block_on(measure(options, wait)));
    }
    Ok(question)
}

async fn measure(options: &str, wait: Duration) -> Result<Measurement> {
    let server = BucketServer::start(Cloud::Google)?;
    let relay = Relay::start(server.port())?;
    let url = Cloud::Google.url(relay.port(), "app") + options;
    let (holder, waiter, mut pairs) = (connect(&url).await?, connect(&url).await?, JoinSet::new());
    for number in 0..NAMES {
        let (guard, waiter) = (holder.acquire(number.to_string()).await?, waiter.clone());
        let entered = async move {
            waiter.acquire(number.to_string()).await.map(|next| (Instant::now(), next))
        };
        let released = async move {
            clock::sleep(wait + Duration::from_secs(1) * number / NAMES).await;
            let released = Instant::now();
            guard.release().await.map(|()| released)
        };
        pairs.spawn(async { tokio::try_join!(released, entered) });
    }
    let mut measurement = Measurement::default();
    if wait > Duration::from_secs(40) {
        // Three renewals of each lock, once the pauses have their full length.
        clock::sleep(Duration::from_secs(10)).await;
        drop(relay.take_requests());
        clock::sleep(Duration::from_secs(30)).await;
        let requests = relay.take_requests();
        for (figure, method) in [("an hour of holding", "PUT"), ("an hour of waiting", "GET")] {
            let count = requests.iter().filter(|request| request.method == method).count();
            measurement =
                measurement.figure(figure, method, vec![count as f64 * 120.0 / f64::from(NAMES)]);
        }
    }
    let mut waits = Vec::new();
    for pair in pairs.join_all().await {
        let (released, (entered, next)) = pair?;
        waits.push(entered.since(released).as_secs_f64() * 1e3);
        next.release().await?;
    }
    Ok(measurement.figure("release to next holder", "ms", waits))
}
