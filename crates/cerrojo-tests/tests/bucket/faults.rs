//! Single requests that are refused, sent twice, delivered late, or lose their answers.

use cerrojo::{
    Break, ErrorKind, Instant, Locker, Share,
    backend::bucket::{Bucket, BucketLease},
    spi::{Backend, Inspect, Lease, Request},
};
use cerrojo_testbed::{BucketServer, Cloud, Fault};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, granted, kind, millis, test, ttl, until,
};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;

use crate::site::{JOB, Servers, Site, builder, is_refused, on, request, request_for};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let all = on!(
        servers,
        Cloud::ALL,
        each_write_is_found_again_whatever_its_answer_says,
        refusals_409_429_and_503_are_ridden_out,
        a_late_acquire_finds_that_it_was_given_back,
        late_releases_renewals_and_breaks_do_not_touch_the_next_holder,
        a_repeated_break_does_not_hit_the_next_holder,
        validity_counts_from_the_write_that_is_in_the_object,
        a_release_whose_answer_is_lost_is_never_reported_as_a_loss,
        a_server_that_keeps_refusing_ends_the_call,
        a_look_that_hangs_does_not_stop_a_renewal,
        what_was_reported_as_ended_is_not_renewed_elsewhere,
        falling_ttls_do_not_prolong_the_longest,
    );
    all.chain([test("gs::one_write_a_second_is_ridden_out", one_write_a_second_is_ridden_out)])
        .collect()
}

// Proves: unknown-outcome
async fn each_write_is_found_again_whatever_its_answer_says(site: Site) -> Outcome {
    let (client, other, mut last) = (site.relayed().await?, site.direct().await?, None);
    for fault in [Fault::Twice, Fault::ReplyLost, Fault::Disowned(500), Fault::Disowned(429)] {
        site.relay.plan("PUT", &[fault; 3]);
        let mut lease = granted(&client, &request()).await?;
        lease.renew().await?;
        let token = lease.grant().number.get();
        assert!(
            is_refused(&other).await? && last.is_none_or(|last| token == last + 1),
            "{fault:?}"
        );
        lease.release().await?;
        assert_eq!(site.methods().matches("PUT").count(), 3, "{fault:?}: a write was repeated");
        assert_eq!(other.holder(&JOB.parse()?).await?, None);
        last = Some(token);
    }
    Ok(())
}

// Proves: short-outage
async fn refusals_409_429_and_503_are_ridden_out(site: Site) -> Outcome {
    let (client, name) = (site.relayed().await?, JOB.parse()?);
    let refusals = [409, 429, 503].map(Fault::Refused);
    site.relay.plan("PUT", &[&refusals[..], &[Fault::None]].concat().repeat(3));
    let mut lease = granted(&client, &request()).await?;
    lease.renew().await?;
    lease.release().await?;
    assert_eq!(site.methods().matches("PUT").count(), 12);
    let _held = granted(&client, &request()).await?;
    site.relay.plan("GET", &[Fault::Refused(503), Fault::ReplyLost, Fault::None].repeat(2));
    assert_eq!(client.list(None, 9).await?.first().map(|holder| &holder.name), Some(&name));
    Ok(())
}

/// Tests both a name that has no object yet and one whose object is free.
// Proves: unknown-outcome
async fn a_late_acquire_finds_that_it_was_given_back(site: Site) -> Outcome {
    let (client, other) = (site.relayed().await?, site.direct().await?);
    for _ in 0..2 {
        let request = request();
        site.relay.plan("PUT", &[Fault::Withheld, Fault::Refused(403)]);
        assert_eq!(kind(client.acquire(&request).await), Some(ErrorKind::Indeterminate));
        assert_eq!(
            kind(client.release(request.name(), request.owner()).await),
            Some(ErrorKind::Lost)
        );
        assert!(matches!(site.relay.deliver_withheld()?[..], [409 | 412]));
        granted(&other, &crate::site::request()).await?.release().await?;
    }
    Ok(())
}

// Proves: unknown-outcome
async fn late_releases_renewals_and_breaks_do_not_touch_the_next_holder(site: Site) -> Outcome {
    let (client, other, name) = (site.relayed().await?, site.direct().await?, JOB.parse()?);
    let mut first = granted(&client, &request()).await?;
    site.relay.plan("PUT", &[Fault::Withheld, Fault::None].repeat(4));
    first.renew().await?;
    client.break_lock(&name, Break::AtExpiry).await?;
    first.release().await?;
    granted(&client, &request()).await?;
    other.break_lock(&name, Break::Now).await?;
    let mut next = granted(&other, &request()).await?;
    assert_eq!(site.relay.deliver_withheld()?, [412; 4]);
    next.renew().await?;
    Ok(next.release().await?)
}

/// The break is written, the next holder enters, and only then does the operator learn that its answer is lost.
// Proves: breaking
async fn a_repeated_break_does_not_hit_the_next_holder(site: Site) -> Outcome {
    let (operator, other, name) = (site.relayed().await?, site.direct().await?, JOB.parse()?);
    let first = granted(&other, &request()).await?;
    let (has_entered, entered) = std::sync::mpsc::channel::<()>();
    site.relay.follow(after_a_lost_reply(entered));
    let next = async {
        let next = granted_once_free(&other, &request()).await;
        drop(has_entered);
        next
    };
    let (broken, next) = tokio::join!(operator.break_lock(&name, Break::Now), next);
    assert_eq!(broken?.map(|holder| holder.owner), Some(first.owner().short()));
    Ok(next?.renew().await?)
}

/// Waits without a place in the queue. To take one would change the object, and fail the write whose answer is to be lost.
async fn granted_once_free(client: &Bucket, request: &Request) -> Outcome<BucketLease> {
    until("it is free", async || Ok(client.holder(request.name()).await?.is_none())).await?;
    granted(client, request).await
}

/// Loses the answer to the first write, and holds the next request back until `until` is closed.
pub(crate) fn after_a_lost_reply(
    until: std::sync::mpsc::Receiver<()>,
) -> impl FnMut(&cerrojo_testbed::Request) -> Fault {
    let mut has_written = false;
    move |request| {
        if has_written {
            let _closed = until.recv();
        } else if request.method == "PUT" {
            has_written = true;
            return Fault::ReplyLost;
        }
        Fault::None
    }
}

// Proves: loss-on-time
async fn validity_counts_from_the_write_that_is_in_the_object(site: Site) -> Outcome {
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    // Two writes are on their way when the first one arrives. Until then the looks after them fail.
    let (sender, mut writes) = tokio::sync::mpsc::unbounded_channel();
    let mut count = 0;
    site.relay.follow(move |request| match (request.method.as_str(), count) {
        ("PUT", _) => {
            count += 1;
            sender.send(Instant::now()).unwrap();
            Fault::Withheld
        }
        (_, 2..) => Fault::Refused(503),
        _ => Fault::None,
    });
    let deliver = async {
        let (first_seen, _second) = (writes.recv().await, writes.recv().await);
        let statuses = site.relay.deliver_withheld().unwrap();
        site.relay.follow(|_| Fault::None);
        (first_seen.unwrap(), statuses)
    };
    let before = Instant::now();
    let (renewed, (first_seen, statuses)) = tokio::join!(lease.renew(), deliver);
    assert!(
        renewed.is_ok() && matches!(statuses[..], [200 | 201, 412]),
        "{renewed:?} {statuses:?}"
    );
    assert!((before..=first_seen).contains(&lease.counted_from()));
    Ok(())
}

// Proves: unknown-outcome
async fn a_release_whose_answer_is_lost_is_never_reported_as_a_loss(site: Site) -> Outcome {
    let (mut lease, other) =
        (granted(&site.relayed().await?, &request()).await?, site.direct().await?);
    let (has_entered, entered) = std::sync::mpsc::channel::<()>();
    site.relay.follow(after_a_lost_reply(entered));
    let next = async {
        let next = granted_once_free(&other, &request().with_share(Share::Shared)).await;
        drop(has_entered);
        next
    };
    let (released, next) = tokio::join!(lease.release(), next);
    released?;
    next?.release().await?;
    // After the next holder's release, the object no longer shows it.
    site.relay.follow(|_| Fault::None);
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    let (has_left, left) = std::sync::mpsc::channel::<()>();
    site.relay.follow(after_a_lost_reply(left));
    let next = async {
        granted_once_free(&other, &request()).await?.release().await?;
        drop(has_left);
        Outcome::Ok(())
    };
    let (released, next) = tokio::join!(lease.release(), next);
    assert_eq!(kind(released), Some(ErrorKind::Indeterminate));
    next
}

// Proves: time-limits
async fn a_server_that_keeps_refusing_ends_the_call(site: Site) -> Outcome {
    let client = cerrojo_tests::connected(|| builder(&site.relayed_url("")).connect()).await?;
    site.relay.follow(|_| Fault::Refused(503));
    check_error(
        &client.acquire(&request()).await.unwrap_err(),
        &[ErrorKind::Unavailable],
        &["`job`"],
    )?;
    assert!(site.relay.take_requests().len() < 16, "it does not back off");
    Ok(())
}

// Proves: short-outage
async fn a_look_that_hangs_does_not_stop_a_renewal(site: Site) -> Outcome {
    let (client, name) = (site.relayed().await?, JOB.parse()?);
    let mut lease = granted(&client, &request()).await?;
    site.methods();
    site.relay.plan("GET", &[Fault::ReplyLate(LONG)]);
    let renew = async {
        eventually("it looks", || Ok(site.methods() == "GET")).await?;
        Outcome::Ok(lease.renew().await?)
    };
    tokio::select! {
        renewed = renew => renewed,
        looked = client.holder(&name) => Err(format!("the look ended first: {looked:?}").into()),
    }
}

/// A new client has not watched the lease, and the store's clock is within its margin.
// Proves: breaking, owner-only
async fn what_was_reported_as_ended_is_not_renewed_elsewhere(site: Site) -> Outcome {
    let (client, name) = (site.direct().await?, JOB.parse()?);
    for is_broken in [true, false] {
        let mut lease = granted(&client, &request_for(ttl(10))).await?;
        until("it ends", async || Ok(client.holder(&name).await?.is_none())).await?;
        match is_broken {
            true => assert_eq!(client.break_lock(&name, Break::Now).await?, None),
            false => assert_eq!(kind(lease.renew().await), Some(ErrorKind::Lost)),
        }
        let resumed = site.direct().await?.resume(&name, lease.owner(), ttl(60_000)).await;
        assert_eq!(kind(resumed), Some(ErrorKind::Lost));
    }
    Ok(())
}

// Proves: detached-lease
async fn falling_ttls_do_not_prolong_the_longest(site: Site) -> Outcome {
    let (client, name) = (site.direct().await?, JOB.parse()?);
    let owner = granted(&client, &request()).await?.owner();
    let ends_at = async || {
        Outcome::Ok(Instant::now() + client.holder(&name).await?.unwrap().ends_in.unwrap())
    };
    until("it has aged", async || Ok(ends_at().await?.remaining() < millis(597_000))).await?;
    for secs in [500, 400, 500, 400, 300] {
        client.renew(&name, owner, ttl(secs * 1_000)).await?;
    }
    assert!((millis(500_000)..millis(599_000)).contains(&ends_at().await?.remaining()));
    for secs in 1..20 {
        client.renew(&name, owner, ttl(300_000 - secs * 1_000)).await?;
    }
    assert!(ends_at().await?.remaining() > millis(500_000), "the longest term was dropped");
    Ok(())
}

/// Three clients hand the lock on at once, and the last one keeps it.
async fn one_write_a_second_is_ridden_out() -> Outcome {
    let site = Site::on(BucketServer::rate_limited()?.into()).await?;
    let hold_once = async |_| {
        let locks = Locker::new(site.relayed().await?);
        let guard = locks.acquire(JOB).wait(LONG).await?;
        let token = guard.token().get();
        guard.release().await?;
        Outcome::Ok(token)
    };
    let mut tokens = try_join_all((0..3).map(hold_once)).await?;
    tokens.sort_unstable();
    assert_eq!(tokens, [0, 1, 2].map(|later| tokens[0] + later));
    let locks = Locker::new(builder(&site.relayed_url("")).poll(millis(500)).connect().await?);
    let guard = locks.acquire(JOB).ttl(ttl(9_000)).wait(LONG).await?;
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}
