//! The requests of each operation, as docs/backends/bucket.md lists them.

use cerrojo::{
    Break, Share, Wait,
    spi::{Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::Cloud;
use cerrojo_tests::{Outcome, granted, millis, ttl, until};
use futures_util::future::join_all;
use libtest_mimic::Trial;

use crate::site::{JOB, Servers, Site, builder, grant, is_refused, on, patient, request};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let each = on!(servers, Cloud::ALL, each_operation_makes_the_requests_that_the_page_lists);
    each.chain(on!(servers, [Cloud::Google], the_waiters_of_one_client_share_their_polls)).collect()
}

// Proves: bounded-cost
async fn each_operation_makes_the_requests_that_the_page_lists(site: Site) -> Outcome {
    let name = JOB.parse()?;
    let count =
        |operation: &str, expected: &str| assert_eq!(site.methods(), expected, "{operation}");
    let first = builder(&site.relayed_url("")).connect().await?;
    count("connect", "GET");
    let mut lease = granted(&first, &request()).await?;
    count("acquire a new name", "GET GET PUT GET");
    lease.renew().await?;
    count("renew", "PUT");
    assert!(is_refused(&site.relayed().await?).await?);
    count("refused try, poll", "GET");
    lease.release().await?;
    count("release", "PUT");
    let second = site.relayed().await?;
    let mut lease = granted(&second, &request()).await?;
    count("acquire", "GET PUT");
    let waiter = patient(&site.relayed_url("")).poll(millis(3_600_000)).connect().await?;
    let (waiting, direct) = (request().with_wait(Wait::Forever), site.direct().await?);
    let meanwhile = async {
        until("it waits", async || Ok(direct.waiters(&name).await?.len() == 1)).await?;
        count("connect, and join the queue", "GET GET PUT");
        lease.renew().await?;
        count("renew after a change", "PUT GET PUT");
        waiting.cancel_handle().cancel();
        Outcome::Ok(())
    };
    tokio::try_join!(async { Ok(waiter.acquire(&waiting).await?) }, meanwhile)?;
    count("leave the queue after a change", "PUT GET PUT");
    granted(&site.direct().await?, &Request::new("free".parse()?, ttl(600_000)))
        .await?
        .release()
        .await?;
    assert_eq!(second.list(None, 9).await?.len(), 1);
    count("list one held and one free name", "GET GET");
    second.break_lock(&name, Break::Now).await?;
    count("break", "GET PUT");
    let [relayed, direct] = site.object()?;
    direct.under(grant(1)).write("1").await?;
    relayed.under(grant(2)).read().await?;
    count("first fenced read", "GET PUT");
    relayed.under(grant(2)).read().await?;
    count("later fenced read", "GET");
    relayed.under(grant(2)).write("2").await?;
    count("fenced write", "GET PUT");
    direct.behind_head().under(grant(2)).write("3").await?;
    relayed.under(grant(2)).write("4").await?;
    count("fenced write behind a head", "GET PUT PUT DELETE");
    Ok(())
}

// Proves: bounded-cost
async fn the_waiters_of_one_client_share_their_polls(site: Site) -> Outcome {
    const WAITERS: usize = 20;
    let _held = granted(&site.direct().await?, &request()).await?;
    let client = builder(&site.relayed_url("")).poll(millis(500)).connect().await?;
    let wait = async |_| {
        client.acquire(&request().with_share(Share::Shared).with_wait(millis(3_000))).await
    };
    assert!(join_all((0..WAITERS).map(wait)).await.iter().all(Result::is_ok));
    // One waiter alone polls up to 13 times. Each makes its first and last look itself, and joins and leaves the queue.
    let looks = site.relay.take_requests().len();
    assert!(looks <= 3 * 13 + 4 * WAITERS, "{looks} requests");
    Ok(())
}
