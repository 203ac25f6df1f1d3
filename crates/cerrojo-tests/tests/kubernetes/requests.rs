//! What each operation sends, and single requests that are refused, sent twice, delivered late, or lose their answers.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use cerrojo::{
    Break, ErrorKind, Instant, Locker, Options, Share,
    spi::{Backend, Inspect, Lease},
};
use cerrojo_testbed::Fault;
use cerrojo_tests::{LONG, Outcome, check_error, eventually, granted, kind, ttl, until};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use serde_json::Value;

use crate::site::{Cluster, JOB, Site, account_with, is_refused, on, open, request};

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        Cluster::shared(),
        each_operation_makes_the_requests_that_the_page_lists,
        idle_waiters_have_one_watch_and_send_nothing_else,
        a_write_that_gets_504_but_was_made_is_found_again,
        a_429_is_obeyed_for_as_long_as_it_says,
        a_late_write_does_not_bring_a_deleted_lease_back,
        a_late_acquire_finds_that_it_was_given_back,
        a_slow_client_does_not_delete_the_lease_that_its_acquire_has_just_made,
        a_page_of_a_gateway_is_no_lease,
        a_missing_right_names_its_verb_and_the_commands_that_give_it,
        without_the_right_to_watch_a_waiter_polls,
        with_a_silent_watch_a_waiter_polls,
        a_429_tells_who_connects_when_to_try_again,
        a_wrong_url_or_namespace_is_explained,
    )
}

// Proves: bounded-cost
async fn each_operation_makes_the_requests_that_the_page_lists(site: Site) -> Outcome {
    let (name, other) = (JOB.parse()?, site.direct().await?);
    let count =
        |operation: &str, expected: &str| assert_eq!(site.methods(), expected, "{operation}");
    let first = site.client(&site.by_relay()).await?;
    count("connect", "GET");
    let mut lease = granted(&first, &request()).await?;
    count("acquire a new name", "GET GET POST GET PUT");
    lease.renew().await?;
    count("renew", "PUT");
    assert!(is_refused(&site.relayed().await?).await?);
    count("refused try", "GET");
    lease.release().await?;
    count("release", "PUT");
    let second = site.relayed().await?;
    granted(&second, &request()).await?;
    count("acquire", "GET PUT");
    assert_eq!(second.list(None, 9).await?.len(), 1);
    count("list one held name", "GET GET");
    second.break_lock(&name, Break::Now).await?;
    count("break", "GET PUT");
    let mut held = granted(&other, &request()).await?;
    let waiter = site.client(&(site.by_relay() + "&poll_ms=3600000")).await?;
    let mut methods = String::new();
    let release = async {
        let watches = || {
            methods += &(site.methods() + " ");
            Ok(methods.contains("WATCH"))
        };
        eventually("it watches", watches).await?;
        Outcome::Ok(held.release().await?)
    };
    let waiting = request().with_wait(LONG);
    tokio::try_join!(granted(&waiter, &waiting), release)?;
    // It also reads while its watch is not yet open, which a busy machine may delay.
    methods += &site.methods();
    let others = methods.split_whitespace().filter(|method| *method != "GET");
    assert_eq!(Vec::from_iter(others), ["PUT", "WATCH", "PUT"], "join, and enter");
    Ok(())
}

/// The holders renew meanwhile. Only the events tell the waiters of that.
// Proves: bounded-cost
async fn idle_waiters_have_one_watch_and_send_nothing_else(site: Site) -> Outcome {
    let (holder, names) = (site.locker().await?, ["a", "b", "c"]);
    let guards =
        try_join_all(names.map(|name| holder.acquire(name).ttl(ttl(9_000)).into_future())).await?;
    let locks = Locker::new(site.client(&(site.by_relay() + "&poll_ms=3600000")).await?);
    let waiters = names.map(|name| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.acquire(name).await })
    });
    let mut methods = String::new();
    eventually("all have joined", || {
        methods += &(site.methods() + " ");
        let has_waiters = |lease: &Value| lease["metadata"]["labels"]["cerrojo/waiting"] == "true";
        Ok(site.leases()?.iter().all(has_waiters) && methods.contains("WATCH"))
    })
    .await?;
    let renewals = guards[0].renewals();
    eventually("the watch has delivered", || Ok(guards[0].renewals() >= renewals + 2)).await?;
    methods += &site.methods();
    eventually("a whole TTL has passed", || Ok(guards[0].renewals() >= renewals + 6)).await?;
    assert_eq!((methods.matches("WATCH").count(), site.methods()), (1, String::new()), "{methods}");
    drop(guards);
    let _entered = try_join_all(waiters).await?.into_iter().collect::<cerrojo::Result<Vec<_>>>()?;
    assert_eq!(site.methods(), "PUT PUT PUT", "each enters without a read");
    Ok(())
}

// Proves: unknown-outcome
async fn a_write_that_gets_504_but_was_made_is_found_again(site: Site) -> Outcome {
    let (client, other, mut last) = (site.relayed().await?, site.direct().await?, None);
    for fault in [Fault::Disowned(504), Fault::Disowned(500), Fault::Twice, Fault::ReplyLost] {
        site.relay.follow(move |request| if request.method == "GET" { Fault::None } else { fault });
        let mut lease = granted(&client, &request()).await?;
        lease.renew().await?;
        let token = Some(lease.grant().number.get());
        assert!(
            token > last && other.holder(&JOB.parse()?).await?.unwrap().token == token,
            "{fault:?}"
        );
        lease.release().await?;
        let methods = site.methods();
        assert_eq!(
            (methods.matches("POST").count(), methods.matches("PUT").count()),
            (1, 3),
            "{fault:?}: {methods}"
        );
        site.delete_lease()?;
        assert_eq!(client.holder(&JOB.parse()?).await?, None);
        last = token;
    }
    Ok(())
}

/// The second pause is longer than a call, so it has to outlast the keeper's retries.
// Proves: bounded-cost
async fn a_429_is_obeyed_for_as_long_as_it_says(site: Site) -> Outcome {
    for (seconds, call_limit_ms) in [(2, 40_000), (4, 3_000)] {
        let url = format!("{}{}&call_limit_ms={call_limit_ms}", site.url, site.by_relay());
        let (locks, times) = (Locker::new(open(&url).await?), Arc::new(Mutex::new(Vec::new())));
        let seen = Arc::clone(&times);
        site.relay.follow(move |_| {
            let mut seen = seen.lock().unwrap();
            seen.push(Instant::now());
            if seen.len() == 1 { Fault::Throttled(seconds) } else { Fault::None }
        });
        locks.acquire(JOB).wait(LONG).await?.release().await?;
        let times = times.lock().unwrap();
        assert!(times[1].since(times[0]) >= Duration::from_secs(seconds.into()), "{times:?}");
    }
    Ok(())
}

// Proves: unknown-outcome, rising-tokens
async fn a_late_write_does_not_bring_a_deleted_lease_back(site: Site) -> Outcome {
    let mut lease = granted(&site.relayed().await?, &request()).await?;
    site.relay.plan("PUT", &[Fault::Withheld]);
    lease.renew().await?;
    site.delete_lease()?;
    assert_eq!(site.relay.deliver_withheld()?, [409]);
    assert_eq!(kind(lease.renew().await), Some(ErrorKind::Lost));
    assert_eq!(site.leases()?, [(); 0].map(|()| Value::Null));
    Ok(())
}

// Proves: unknown-outcome
async fn a_late_acquire_finds_that_it_was_given_back(site: Site) -> Outcome {
    let (client, other, request) = (site.relayed().await?, site.direct().await?, request());
    site.relay.plan("PUT", &[Fault::Withheld, Fault::Refused(400)]);
    assert_eq!(kind(client.acquire(&request).await), Some(ErrorKind::Indeterminate));
    assert_eq!(
        kind(client.give_back(request.name(), request.owner()).await),
        Some(ErrorKind::Lost)
    );
    assert_eq!(site.relay.deliver_withheld()?, [409]);
    Ok(granted(&other, &crate::site::request()).await?.release().await?)
}

// Proves: progress
async fn a_slow_client_does_not_delete_the_lease_that_its_acquire_has_just_made(
    site: Site,
) -> Outcome {
    let client = site.client(&(site.by_relay() + "&delete_after_ms=0")).await?;
    let late = Fault::ReplyLate(Duration::from_millis(500));
    site.relay.follow(move |request| if request.method == "GET" { late } else { Fault::None });
    granted(&client, &request()).await?;
    assert!(!site.methods().contains("DELETE"));
    Ok(())
}

// Proves: short-outage
async fn a_page_of_a_gateway_is_no_lease(site: Site) -> Outcome {
    let client = site.relayed().await?;
    let mut lease = granted(&client, &request()).await?;
    for (status, body) in [
        (404, "404 page not found"),
        (404, "{}"),
        (200, "<html>Back soon</html>"),
        (200, "{}"),
        (502, ""),
    ] {
        let mut faults = [Fault::Answered(status, body); 2].into_iter();
        site.relay.follow(move |_| faults.next().unwrap_or(Fault::None));
        lease.renew().await?;
        assert!(
            site.methods().ends_with("PUT GET GET PUT"),
            "{status} {body}: the renewal was not made"
        );
        site.relay.plan("GET", &[Fault::Answered(status, body)]);
        assert_eq!(client.list(None, 9).await?.len(), 1, "{status} {body}");
    }
    Ok(())
}

// Proves: safe-setup
async fn a_missing_right_names_its_verb_and_the_commands_that_give_it(site: Site) -> Outcome {
    let (servers, mut said) = (site.servers(), String::new());
    let url_of = |token: &str| site.cluster.url(&site.namespace, token, servers.port());
    let all_calls = async |token: &str| {
        let locks = Locker::new(open(&url_of(token).unwrap()).await?);
        locks.try_acquire(JOB).await?.release().await?;
        locks.list(None, 9).await?;
        locks.prune().await
    };
    let nobody = servers.token(&site.namespace, "nobody", Duration::from_secs(3_600))?;
    for verb in ["create", "update", "list", "delete", "get"] {
        let others = Vec::from_iter(crate::site::VERBS.iter().copied().filter(|it| *it != verb));
        let token = if verb == "get" {
            nobody.clone()
        } else {
            account_with(servers, &format!("no-{verb}"), &others)?
        };
        let error = all_calls(&token).await.unwrap_err();
        check_error(
            &error,
            &[ErrorKind::Invalid],
            &[&format!("`{verb}`"), &site.namespace, "create role"],
        )?;
        said = error.to_string();
        assert!(!said.contains(&token));
    }
    for command in said.split("kubectl ").skip(1) {
        servers.kubectl(&Vec::from_iter(command.trim_end_matches([';', ' ']).split(' ')))?;
    }
    until("the Role counts", async || Ok(all_calls(&nobody).await? == 1)).await
}

// Proves: progress
async fn without_the_right_to_watch_a_waiter_polls(site: Site) -> Outcome {
    let token = account_with(site.servers(), "no-watch", &["get", "create", "update"])?;
    let url = site.cluster.url(&site.namespace, &token, site.servers().port())?;
    let (waiter, holder) = (open(&(url + "&poll_ms=3600000")).await?, site.direct().await?);
    let mut held = granted(&holder, &request()).await?;
    let release = async {
        until("it waits", async || Ok(holder.waiters(&JOB.parse()?).await?.len() == 1)).await?;
        Outcome::Ok(held.release().await?)
    };
    let waiting = request().with_share(Share::Shared).with_wait(LONG * 10);
    cerrojo_tests::soon("it enters", async {
        tokio::try_join!(granted(&waiter, &waiting), release)
    })
    .await?
    .map(drop)
}

/// As behind a gateway that buffers the answer.
// Proves: progress
async fn with_a_silent_watch_a_waiter_polls(site: Site) -> Outcome {
    let _held = granted(&site.direct().await?, &request()).await?;
    let waiter = site.client(&(site.by_relay() + "&poll_ms=3600000")).await?;
    site.relay
        .follow(|request| if request.is_watch() { Fault::ReplyLate(LONG) } else { Fault::None });
    let (waiting, mut methods) = (request().with_wait(LONG), String::new());
    let polls = eventually("it polls", || {
        methods += &(site.methods() + " ");
        Ok(methods.split_once("WATCH").is_some_and(|(_, later)| later.contains("GET")))
    });
    tokio::select! {
        answer = waiter.acquire(&waiting) => Err(format!("{answer:?}").into()),
        polled = polls => polled,
    }
}

/// Each attempt to connect makes a new client, which knows no earlier answer.
// Proves: bounded-cost
async fn a_429_tells_who_connects_when_to_try_again(site: Site) -> Outcome {
    site.relay.follow(|_| Fault::Throttled(600));
    let mut options = Options::default();
    options.connect_patience = Duration::from_secs(2);
    let error =
        cerrojo::connect(&(site.url.clone() + &site.by_relay()), options).await.unwrap_err();
    assert!(error.retry_after().is_some_and(|pause| pause > Duration::from_secs(300)), "{error}");
    assert_eq!((error.kind(), site.methods().as_str()), (ErrorKind::Unavailable, "GET"));
    Ok(())
}

// Proves: safe-setup
async fn a_wrong_url_or_namespace_is_explained(site: Site) -> Outcome {
    let in_namespace = |name: &str| site.url.replace("://", &format!("://{name}"));
    for (url, said) in [
        (in_namespace("absent"), "namespaces \"absent\" not found"),
        ("kubernetes:".to_owned(), "must be kubernetes://"),
        (in_namespace("Prod"), "kubernetes://NAMESPACE"),
        (in_namespace("cluster.example:6443"), "kubernetes://NAMESPACE"),
        (in_namespace("/prod"), "kubernetes://NAMESPACE"),
        (site.url.clone() + "&namespace=prod", "unknown option `namespace`"),
        (site.url.clone() + "&format=go", "client-go"),
        (site.url.clone() + "&context=", "`context` is empty"),
        (site.url.clone() + "&poll_ms=0", "from 5 ms"),
        (site.url.clone() + "&delete_after_ms=never", "a number or `off`"),
    ] {
        check_error(&open(&url).await.unwrap_err(), &[ErrorKind::Invalid], &[said])?;
    }
    Ok(())
}
