//! How the client reads a server's errors and lists, and the answers of a gateway in front of it.

use std::collections::HashSet;

use cerrojo::{
    ErrorKind::{Invalid, Unavailable},
    LockName,
    backend::bucket::Bucket,
    spi::{Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{BucketServer, Cloud, Fault};
use cerrojo_tests::{Outcome, check_error, connected, granted, kind, test, ttl};
use libtest_mimic::Trial;

use crate::site::{JOB, Servers, Site, builder, grant, is_refused, on, request};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let all = on!(
        servers,
        Cloud::ALL,
        an_object_is_missing_only_if_the_service_says_so,
        a_list_is_empty_only_if_the_service_says_so,
        a_success_of_a_gateway_is_no_object,
    );
    let s3 = on!(
        servers,
        just[Cloud::S3],
        a_404_that_lasts_is_an_outage,
        a_400_that_passes_is_ridden_out,
        a_400_that_lasts_gets_advice_that_fits,
    );
    all.chain(s3).chain(on!(servers, [Cloud::S3], each_write_to_s3_has_a_checksum)).collect()
}

/// An error with this code.
macro_rules! coded {
    ($status:literal, $code:literal) => {
        Fault::Answered($status, concat!("<Error><Code>", $code, "</Code></Error>"))
    };
}
pub(crate) use coded;

// Proves: short-outage
async fn an_object_is_missing_only_if_the_service_says_so(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.clone().behind_head().under(grant(1)).write("kept").await?;
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    for fault in [
        Fault::Answered(404, ""),
        Fault::Answered(404, "404 page not found"),
        coded!(404, "NoSuchRoute"),
        Fault::Answered(200, "<html>Back soon</html>"),
    ] {
        // The first request for each object fails.
        let mut asked = HashSet::new();
        site.relay.follow(
            move |request| if asked.insert(request.target.clone()) { fault } else { Fault::None },
        );
        assert_eq!(relayed.peek().await.map(|data| data.unwrap())?, b"kept");
        assert!(is_refused(&site.relayed().await?).await?);
        // The write fails, and so does the look after it.
        let mut count = 0;
        site.relay.follow(move |_| {
            count += 1;
            if count <= 2 { fault } else { Fault::None }
        });
        lease.renew().await?;
        assert!(site.methods().ends_with("GET PUT"), "{fault:?}: the renewal was not made");
        site.relay.plan("DELETE", &[fault]);
        relayed.under(grant(1)).write("kept").await?;
        assert!(site.methods().ends_with("DELETE DELETE"), "{fault:?}: the old data was left");
    }
    Ok(lease.release().await?)
}

// Proves: short-outage, fence
async fn a_success_of_a_gateway_is_no_object(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.behind_head().under(grant(1)).write("41").await?;
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    // These two send no request id of an object store, so there a file looks like an object.
    let has_ids = !matches!(site.server.cloud(), Cloud::Google | Cloud::Moto);
    let file = has_ids.then_some((200, "file: back soon"));
    for (status, body) in [(200, ""), (204, ""), (200, "back soon")].into_iter().chain(file) {
        let fault = Fault::Answered(status, body);
        site.relay.plan("GET", &[Fault::None, fault]);
        assert_eq!(relayed.peek().await?.unwrap(), b"41", "{fault:?}");
        let mut faults = [fault; 2].into_iter();
        site.relay.follow(move |_| faults.next().unwrap_or(Fault::None));
        lease.renew().await?;
        assert!(site.methods().ends_with("PUT GET GET PUT"), "{fault:?}: the renewal was not made");
    }
    site.relay.plan("PUT", &[Fault::Answered(200, "file: back soon")]);
    relayed.under(grant(2)).write("42").await?;
    assert_eq!(relayed.peek().await?.unwrap(), b"42");
    Ok(lease.release().await?)
}

async fn a_list_is_empty_only_if_the_service_says_so(site: Site) -> Outcome {
    let client = site.relayed().await?;
    let _held = granted(&client, &request()).await?;
    for body in ["<html><body>Back soon</body></html>", "<ListBucketResult><Name>jobs</Name>", ""] {
        site.relay.plan("GET", &[Fault::Answered(200, body)]);
        assert_eq!(client.list(None, 9).await?.len(), 1, "{body}");
    }
    Ok(())
}

/// The client has seen the store, so its endpoint is right.
async fn a_404_that_lasts_is_an_outage(site: Site) -> Outcome {
    let url = site.relayed_url("") + "&call_limit_ms=1000";
    let client = connected(|| builder(&url).connect()).await?;
    for body in ["", "<html>"] {
        site.relay.follow(move |_| Fault::Answered(404, body));
        assert_eq!(kind(client.holder(&JOB.parse()?).await), Some(Unavailable));
    }
    Ok(())
}

// Proves: short-outage
async fn a_400_that_passes_is_ridden_out(site: Site) -> Outcome {
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    for fault in [
        coded!(400, "KMS.ThrottlingException"),
        coded!(400, "KMS.KMSInternalException"),
        coded!(400, "RequestTimeout"),
        coded!(400, "IncompleteBody"),
        coded!(400, "BadDigest"),
    ] {
        site.relay.plan("PUT", &[fault]);
        lease.renew().await?;
    }
    Ok(())
}

// Proves: safe-setup
async fn a_400_that_lasts_gets_advice_that_fits(site: Site) -> Outcome {
    let client = site.relayed().await?;
    for (fault, said) in [
        (coded!(400, "ExpiredToken"), "400 ExpiredToken; the credentials have expired"),
        (coded!(400, "InvalidToken"), "check the credentials"),
        (coded!(400, "KMS.DisabledException"), "400 KMS.DisabledException; check the bucket's KMS"),
        (coded!(400, "InvalidRequest"), "such as encryption"),
        (coded!(400, "EntityTooLarge"), "too large"),
        (coded!(400, "AuthorizationHeaderMalformed"), "the region"),
    ] {
        site.relay.plan("GET", &[fault]);
        check_error(&client.holder(&JOB.parse()?).await.unwrap_err(), &[Invalid], &[said])?;
    }
    Ok(())
}

/// Amazon demands a checksum in a bucket with Object Lock.
async fn each_write_to_s3_has_a_checksum(site: Site) -> Outcome {
    for (setting, has_one) in [("", true), ("WHEN_SUPPORTED", true), ("when_required", false)] {
        let variables =
            Cloud::variables().into_iter().chain([("AWS_REQUEST_CHECKSUM_CALCULATION", setting)]);
        let url = site.relayed_url("") + "&call_limit_ms=40000";
        let client = Bucket::builder(&url).variables(variables).connect().await?;
        client.acquire(&Request::new(format!("n{setting}").parse()?, ttl(9_000))).await?;
        let write = site.relay.take_requests().into_iter().find(|request| request.method == "PUT");
        assert_eq!(write.unwrap().header("x-amz-checksum-sha256").is_some(), has_one, "{setting}");
    }
    Ok(())
}

/// The list of held locks, on servers that sort and skip keys in their own ways.
pub(crate) fn listing_tests(servers: &Servers) -> Vec<Trial> {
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
