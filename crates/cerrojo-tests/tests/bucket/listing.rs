//! The list of held locks, on servers that sort and skip keys in their own ways.

use cerrojo::{
    LockName,
    spi::{Inspect, Request},
};
use cerrojo_testbed::{BucketServer, Cloud};
use cerrojo_tests::{Outcome, test, ttl};
use libtest_mimic::Trial;

use crate::site::{Servers, Site, granted, on};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let by_folders = test("gs::a_list_by_folders_skips_no_name", async || {
        pages_of_any_size_list_each_name(Site::on(BucketServer::with_folders()?.into()).await?)
            .await
    });
    on!(servers, Cloud::ALL, pages_of_any_size_list_each_name).chain([by_folders]).collect()
}

/// A name of 125 bytes has the key `A.json`, and a longer one `A/B.json`.
async fn pages_of_any_size_list_each_name(site: Site) -> Outcome {
    let client = site.relayed().await?;
    let long = [124, 125, 126, 127, 250, 251].map(|length| "x".repeat(length));
    let names = ["a"].into_iter().chain(long.iter().map(String::as_str)).chain(["y"]);
    let names: Vec<LockName> = names.map(str::parse).collect::<Result<_, _>>()?;
    for name in &names {
        granted(&client, &Request::new(name.clone(), ttl(600_000))).await?;
    }
    site.methods();
    for size in [9, 1, 2] {
        let mut listed: Vec<LockName> = Vec::new();
        for _ in 0..names.len().div_ceil(size) {
            let page = client.list(listed.last(), size).await?;
            listed.extend(page.into_iter().map(|holder| holder.name));
        }
        let lengths: Vec<_> = listed.iter().map(|name| name.as_str().len()).collect();
        assert!(listed == names, "pages of {size} have names of {lengths:?} bytes");
    }
    // SeaweedFS lists nothing after a key that is not below the prefix.
    let first = site.relay.take_requests().remove(0).target;
    assert!(!first.contains("start"), "{first}");
    Ok(())
}
