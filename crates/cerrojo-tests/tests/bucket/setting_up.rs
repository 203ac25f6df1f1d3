//! `init`, and stores that are missing, unsuitable, damaged or replaced.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cerrojo::{
    ErrorKind::{Corrupt, Invalid, Unavailable},
    Initialized, Locker,
    backend::bucket::Bucket,
    fence::object::FencedObject,
    spi::{Backend, Inspect, Lease},
};
use cerrojo_testbed::{Cloud, Fault, HttpServer, Port, Response};
use cerrojo_tests::{Outcome, check_error, connected, granted, kind, millis, test, ttl, until};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use object_store::memory::InMemory;

use crate::site::{
    JOB, Servers, Site, builder, grant, is_refused, on, patient, request, request_for,
};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let all = on!(
        servers,
        Cloud::ALL,
        nothing_is_granted_before_init_and_init_keeps_the_store,
        a_wrong_bucket_or_server_is_named,
        a_prefix_may_have_any_character,
    );
    // Azurite checks that the conditions are as they were signed.
    let unsigned =
        on!(servers, [Cloud::S3, Cloud::Google], a_server_that_ignores_conditions_is_refused);
    let slow = on!(
        servers,
        just[Cloud::Google],
        a_probe_races_eight_writes_unless_the_server_queues_them,
        a_probe_goes_on_after_a_race_that_met_a_rate_limit,
        a_probe_that_runs_out_of_time_is_removed,
    );
    let folders = on!(servers, [Cloud::S3], a_key_beside_a_longer_one_is_no_damaged_fence);
    let in_folders = [
        test(
            "file::a_removed_or_replaced_store_grants_nothing",
            a_removed_or_replaced_store_grants_nothing,
        ),
        test(
            "file::a_damaged_lock_is_never_taken_for_free",
            a_damaged_lock_is_never_taken_for_free,
        ),
        test("wrong_options_say_what_is_allowed", wrong_options_say_what_is_allowed),
        test("in-memory::newcomers_read_the_clock_by_a_write", newcomers_read_the_clock_by_a_write),
    ];
    all.chain(unsigned).chain(slow).chain(folders).chain(in_folders).collect()
}

// Proves: store-id
async fn nothing_is_granted_before_init_and_init_keeps_the_store(site: Site) -> Outcome {
    let url = site.relayed_url("/new");
    check_error(
        &patient(&url).connect().await.unwrap_err(),
        &[Invalid],
        &["/new", "cerrojo store init"],
    )?;
    site.relay.plan("PUT", &[Fault::Twice, Fault::ReplyLost, Fault::Refused(503)]);
    let all = try_join_all((0..3).map(|_| patient(&url).init())).await?;
    let _held = granted(&all[0], &request()).await?;
    let again = patient(&url).init().await?;
    assert!(all.iter().all(|one| one.store_id() == again.store_id()) && is_refused(&again).await?);
    assert_ne!(again.store_id(), site.direct().await?.store_id());
    Ok(())
}

// Proves: safe-setup
async fn a_server_that_ignores_conditions_is_refused(site: Site) -> Outcome {
    let site = site.unchecked()?;
    let url = site.relayed_url("/new");
    for (is_create, said) in
        [(true, "creates an object that exists"), (false, "replaces an object")]
    {
        site.relay.follow(move |request| {
            let creates = request
                .headers
                .iter()
                .any(|(name, value)| name.ends_with("-match") && value.len() == 1);
            if creates == is_create { Fault::Unconditional } else { Fault::None }
        });
        check_error(
            &patient(&url).init().await.unwrap_err(),
            &[Invalid],
            &["conditional writes", said],
        )?;
        check_error(&patient(&url).connect().await.unwrap_err(), &[Invalid], &["no store"])?;
        let [relayed, direct] = site.object()?;
        assert!(relayed.under(grant(1)).write("1").await.unwrap_err().to_string().contains(said));
        assert_eq!(direct.state().await?.highest, 0);
    }
    // This server obeys a condition, unless several writes come at once.
    let mut writes = 0;
    site.relay.follow(move |request| {
        writes += usize::from(request.method == "PUT");
        if writes > 4 { Fault::Unconditional } else { Fault::None }
    });
    check_error(&patient(&url).init().await.unwrap_err(), &[Invalid], &["several writes"])
}

/// SeaweedFS refuses the losers of a race one after the other, seconds later.
async fn a_probe_races_eight_writes_unless_the_server_queues_them(site: Site) -> Outcome {
    // Four single writes come first, and then races of three and of four.
    let mut writes = 0;
    site.relay.follow(move |request| {
        writes += usize::from(request.method == "PUT");
        if writes > 4 + 3 + 4 { Fault::Unconditional } else { Fault::None }
    });
    let url = site.relayed_url("/new");
    check_error(&patient(&url).init().await.unwrap_err(), &[Invalid], &["several writes"])?;
    let (writes, port) = (Arc::new(AtomicUsize::new(0)), site.server.port());
    let counted = Arc::clone(&writes);
    let queueing = HttpServer::start(move |request| {
        let is_probe = request.method == "PUT" && request.target.contains("probe");
        let is_racer = is_probe && counted.fetch_add(1, Ordering::Relaxed) >= 4;
        let answer = request.send(port).ok()?;
        if is_racer && answer.status() == 412 {
            #[expect(clippy::disallowed_methods, reason = "the delay is the fault")]
            std::thread::sleep(millis(3_000));
        }
        Some(answer)
    })?;
    let url = site.server.cloud().url(queueing.port(), &format!("{}/value", site.prefix));
    FencedObject::at_with(&url, Cloud::variables())?.under(grant(1)).write("1").await?;
    assert_eq!(writes.load(Ordering::Relaxed), 4 + 3);
    Ok(())
}

/// Google takes no write to an object for a second after the last one.
async fn a_probe_goes_on_after_a_race_that_met_a_rate_limit(site: Site) -> Outcome {
    let (mut writes, mut first_racer) = (0, None);
    site.relay.follow(move |request| {
        writes += usize::from(request.method == "PUT");
        if writes <= 4 {
            return Fault::None;
        }
        let now = cerrojo::Instant::now();
        let is_early = now.since(*first_racer.get_or_insert(now)) < millis(700);
        if is_early { Fault::Refused(429) } else { Fault::Unconditional }
    });
    let refused = patient(&site.relayed_url("/new")).init().await.unwrap_err();
    check_error(&refused, &[Invalid], &["several writes"])
}

async fn a_probe_that_runs_out_of_time_is_removed(site: Site) -> Outcome {
    let [relayed, _] = site.object()?;
    site.relay.plan("PUT", &[Fault::ReplyLate(millis(20_000))]);
    relayed.wait(millis(5_000)).under(grant(1)).write("1").await.unwrap_err();
    assert_eq!(site.methods(), "GET PUT DELETE");
    Ok(())
}

/// SeaweedFS shows a folder as an empty object, and lets nobody write it.
async fn a_key_beside_a_longer_one_is_no_damaged_fence(site: Site) -> Outcome {
    let [_, short] = site.object()?;
    short.with_key(&format!("{}/value/long", site.prefix))?.under(grant(1)).write("long").await?;
    let written = short.under(grant(1)).write("short").await;
    if site.server.cloud() != Cloud::SeaweedFs {
        return Ok(written?);
    }
    let said = written.unwrap_err().to_string();
    assert!(said.contains("is a folder on this server"), "{said}");
    Ok(())
}

// Proves: safe-setup
async fn a_wrong_bucket_or_server_is_named(site: Site) -> Outcome {
    let elsewhere = site.relayed_url("").replace("//jobs/", "//other/");
    check_error(
        &patient(&elsewhere).init().await.unwrap_err(),
        &[Invalid],
        &["other", "create the bucket"],
    )?;
    let nobody = Port::reserve()?;
    let error =
        patient(&site.server.cloud().url(nobody.number(), "x")).connect().await.unwrap_err();
    check_error(&error, &[Unavailable], &[&nobody.address(), "refused"])?;
    let website = HttpServer::start(|_| Some(Response::new(404, &[], "<html>")))?;
    // The wrong server is asked again until the call's time is over.
    let url = site.server.cloud().url(website.port(), "x") + "&call_limit_ms=1000";
    let error = connected(|| builder(&url).connect()).await.unwrap_err();
    check_error(&error, &[Invalid], &["not as an object store"])?;
    let client = site.relayed().await?;
    site.relay.plan("PUT", &[Fault::Refused(403)]);
    let error = client.acquire(&request()).await.unwrap_err();
    assert!(!format!("{error:?} {client:?}").contains(Cloud::secret()));
    check_error(&error, &[Invalid], &["403", "rights"])
}

async fn a_prefix_may_have_any_character(site: Site) -> Outcome {
    let client = patient(&site.relayed_url("/a b+c%25%3F%23&é=")).init().await?;
    granted(&client, &request()).await?;
    assert_eq!(client.list(None, 9).await?.len(), 1);
    Ok(())
}

// Proves: store-id
async fn a_removed_or_replaced_store_grants_nothing() -> Outcome {
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}/app", folder.path().display());
    assert!(!cerrojo::store_exists(&url)?);
    let old = Bucket::connect(&url).await?;
    let mut kept = granted(&old, &request()).await?;
    fs::remove_file(folder.path().join("app/store"))?;
    let other = Locker::new(old.clone());
    check_error(&other.try_acquire("other").await.unwrap_err(), &[Corrupt], &["removed"])?;
    assert_eq!(cerrojo::init_store(&url, &[]).await?, Initialized::Bucket);
    // The old holder still counts, and so do its tokens.
    let new = Bucket::connect(&url).await?;
    assert!(new.store_id() != old.store_id() && is_refused(&new).await?);
    kept.release().await?;
    assert!(granted(&new, &request()).await?.grant().number > kept.grant().number);
    check_error(&old.acquire(&request()).await.unwrap_err(), &[Corrupt], &["another store"])
}

async fn a_damaged_lock_is_never_taken_for_free() -> Outcome {
    let folder = tempfile::tempdir()?;
    let client = Bucket::connect(&format!("file://{}", folder.path().display())).await?;
    let mut lease = granted(&client, &request()).await?;
    let file = folder.path().join("locks/d9nm4.json");
    let whole = fs::read(&file)?;
    for length in [0, whole.len() / 2] {
        fs::write(&file, &whole[..length])?;
        check_error(
            &client.acquire(&request()).await.unwrap_err(),
            &[Corrupt],
            &["`job`", "d9nm4.json"],
        )?;
    }
    fs::write(&file, "junk")?;
    assert_eq!(kind(client.list(None, 9).await), Some(Corrupt));
    assert_eq!(kind(lease.renew().await), Some(Corrupt));
    Ok(())
}

async fn wrong_options_say_what_is_allowed() -> Outcome {
    let long = format!("/{}?", "p".repeat(181));
    for (rest, said) in [
        ("?pol_ms=1&", "endpoint, region, profile, ca, poll_ms"),
        ("?poll_ms=0&", "from 5 ms"),
        ("?poll_ms=&", "must be a number"),
        ("?clock_margin_ms=no&", "or `off`"),
        ("?clock_margin_ms=99999999999&", "at most a day"),
        ("?region=&", "`region` is empty"),
        ("?region=a/b&", "name of a region"),
        ("?profile=none&", "no profile"),
        (&long, "180 bytes"),
    ] {
        let url = format!("s3://jobs{rest}endpoint=http://{}", Port::reserve()?.address());
        check_error(&builder(&url).connect().await.unwrap_err(), &[Invalid], &[said])?;
    }
    Ok(())
}

/// Each try is by a new client, so no watch can end the lease.
// Proves: progress
async fn newcomers_read_the_clock_by_a_write() -> Outcome {
    let client =
        Bucket::from_client(Arc::new(InMemory::new()), "").clock_margin(Some(Default::default()));
    granted(&client.clone().init().await?, &request_for(ttl(500))).await?;
    until("it is free", async || {
        Ok(client.clone().connect().await?.holder(&JOB.parse()?).await?.is_none())
    })
    .await
}
