//! The policies that docs/backends/bucket.md prints, each for a user of MinIO who has no other rights.

use cerrojo::{
    Break,
    ErrorKind::Invalid,
    backend::bucket::{Bucket, Builder},
    fence::object::FencedObject,
    spi::{Inspect, Lease},
};
use cerrojo_testbed::{Cloud, Request};
use cerrojo_tests::{Outcome, check_error, granted, ttl, until};
use libtest_mimic::Trial;

use crate::site::{JOB, Servers, Site, grant, on, patient, request, request_for};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/backends/bucket.md");

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    on!(
        servers,
        just[Cloud::S3],
        the_policy_of_a_client_allows_each_call_on_a_lock,
        the_policy_of_an_operator_allows_init_and_prune,
        the_policy_of_a_fenced_object_allows_each_access,
    )
    .collect()
}

/// The policies for a client, for an operator, and for a fenced object.
fn policies() -> Outcome<[String; 3]> {
    let page = std::fs::read_to_string(PAGE)?;
    let blocks = page.split("```json\n").skip(1).filter_map(|rest| rest.split_once("```"));
    let all: Vec<_> = blocks.map(|(block, _)| block.to_owned()).collect();
    Ok(all.try_into().expect("each policy of the page has a test"))
}

/// The page's buckets are folders below the site's prefix.
fn user(site: &Site, policy: &str) -> Outcome<Vec<(&'static str, String)>> {
    let below = format!(":::jobs/{}/", site.prefix);
    let policy = policy.replace(":::data", ":::jobs").replace(":::jobs/", &below);
    Ok(site.server.user_with(&policy)?)
}

fn url(site: &Site, path: &str) -> String {
    site.server.url(&format!("{}/{path}", site.prefix))
}

fn store(site: &Site, path: &str, policy: &str) -> Outcome<Builder> {
    let url = url(site, path) + "&call_limit_ms=40000";
    Ok(Bucket::builder(&url).variables(user(site, policy)?))
}

/// A deletion that is refused fails no call, and only leaves its object.
fn count_keys(site: &Site, start: &str) -> Outcome<usize> {
    let start = start.replace('/', "%2F");
    let list = Request::new("GET", &format!("/jobs?list-type=2&prefix={}%2F{start}", site.prefix));
    let answer = site.server.authorized(list).send(site.server.port())?;
    assert_eq!(answer.status(), 200);
    Ok(str::from_utf8(answer.body())?.matches("<Key>").count())
}

// Proves: safe-setup
async fn the_policy_of_a_client_allows_each_call_on_a_lock(site: Site) -> Outcome {
    let ([policy, ..], name) = (policies()?, JOB.parse()?);
    patient(&url(&site, "locks")).init().await?;
    let client = store(&site, "locks", &policy)?.connect().await?;
    let mut lease = granted(&client, &request()).await?;
    lease.renew().await?;
    assert!(client.holder(&name).await?.is_some() && client.list(None, 9).await?.len() == 1);
    lease.release().await?;
    granted(&client, &request()).await?;
    assert!(client.break_lock(&name, Break::Now).await?.is_some());
    let elsewhere = store(&site, "other", &policy)?.connect().await;
    check_error(&elsewhere.unwrap_err(), &[Invalid], &["403", "rights"])
}

// Proves: safe-setup
async fn the_policy_of_an_operator_allows_init_and_prune(site: Site) -> Outcome {
    let [of_client, policy, _] = policies()?;
    let operator = store(&site, "locks", &policy)?.clock_margin(Some(Default::default()));
    let operator = operator.init().await?;
    granted(&operator, &request_for(ttl(10))).await?;
    until("the lease is pruned", async || Ok(operator.prune().await? == 1)).await?;
    assert_eq!(count_keys(&site, "locks/probe-")?, 0);
    store(&site, "locks", &of_client)?.init().await?;
    assert!(count_keys(&site, "locks/probe-")? > 0, "a client can delete");
    Ok(())
}

// Proves: safe-setup
async fn the_policy_of_a_fenced_object_allows_each_access(site: Site) -> Outcome {
    let [.., policy] = policies()?;
    let object = FencedObject::at_with(&url(&site, "count"), user(&site, &policy)?)?;
    assert_eq!(object.peek().await?, None);
    for (token, object) in [(1, object.clone()), (2, object.clone().behind_head())] {
        object.under(grant(token)).write("1").await?;
        object.under(grant(token)).update(|_| "2").await?;
        assert_eq!(object.under(grant(token)).read().await?.unwrap(), b"2");
    }
    object.under(grant(3)).delete().await?;
    assert_eq!(object.adopt(cerrojo::StoreId::from_bytes([8; 16])).await?.highest, 0);
    assert_eq!((count_keys(&site, "count")?, count_keys(&site, "count.")?), (1, 0));
    for key in ["counter", "count.csv"] {
        let other = object.with_key(&format!("{}/{key}", site.prefix))?.peek().await;
        assert!(other.unwrap_err().to_string().contains("403"), "{key}");
    }
    Ok(())
}
