//! The HTTP layer, with its state in a folder, in Redis and in PostgreSQL.

mod site;

use std::{sync::Arc, time::Duration};

use cerrojo::fence::{
    PresentedGrant,
    http::{FenceLayer, GrantLayer, TableTurns, headers},
    postgres::FenceTable,
};
use cerrojo_testbed::{Direction, need};
use cerrojo_tests::{Group, LONG, Outcome, bounded, eventually, millis, runtime, soon};
use futures_util::future::LocalBoxFuture;
use hyper::Request;
use libtest_mimic::Trial;
use tokio_postgres::NoTls;
use tower_layer::Layer;
use tower_service::Service;

use self::site::{KINDS, Site, answer_of, put, reply};
use crate::servers::{STORE, grant, of_new_store, postgres};

type Proof = fn(Arc<Site>) -> LocalBoxFuture<'static, Outcome>;

pub(crate) fn group() -> Group {
    let everywhere: [(&str, Proof); 7] = [
        ("each_refusal_has_its_status_and_reaches_no_service", |site| Box::pin(refusals(site))),
        // Proves: turns
        ("a_request_keeps_its_turn_after_its_client_has_left", |site| {
            Box::pin(client_leaves(site))
        }),
        // Proves: turns
        ("a_write_without_an_answer_closes_its_resource", |site| Box::pin(unanswered(site))),
        ("reopen_after_ends_the_turn_of_any_instance", |site| Box::pin(reopen_after(site))),
        ("what_is_not_fenced_passes_and_the_rest_is_named", |site| Box::pin(naming(site))),
        // Proves: fence
        ("a_resource_is_bound_to_the_first_lock_that_is_named", |site| Box::pin(bound(site))),
        ("a_read_that_may_write_counts_as_a_write", |site| Box::pin(writing_reads(site))),
    ];
    let on_servers: [(&str, Proof); 2] = [
        ("a_request_whose_client_left_before_its_turn_is_not_made", |site| {
            Box::pin(client_leaves_early(site))
        }),
        ("a_lost_answer_of_the_state_leaves_no_turn", |site| Box::pin(lost_answer(site))),
    ];
    let tests = KINDS.into_iter().flat_map(|(kind, program)| {
        let proofs =
            everywhere.into_iter().chain(on_servers.into_iter().filter(move |_| kind != "folder"));
        proofs.map(move |(name, proof)| {
            let run =
                move || runtime().block_on(bounded(async { proof(Site::on(kind).await?).await }));
            Trial::test(format!("{kind}::{name}"), run)
                .with_ignored_flag(need(program).is_ignored())
        })
    });
    let stalled = Trial::test("a_body_that_stalls_is_refused_in_time", stalled_body);
    let taken = || runtime().block_on(bounded(taken_name()));
    let taken = Trial::test("postgres::turns_whose_table_name_is_taken_are_refused", taken)
        .with_ignored_flag(need("postgres").is_ignored());
    Group::waiting("http", tests.chain([stalled, taken]))
}

async fn taken_name() -> Outcome {
    let server = postgres()?;
    let config: tokio_postgres::Config = server.url("app", "app").parse()?;
    let in_table =
        |name| Outcome::Ok(TableTurns::new(FenceTable::named("web", name)?, config.clone(), NoTls));
    in_table("shop_turn")?.init(&[]).await?;
    let refused = in_table("shop")?.init(&[]).await.err().ok_or("it was made")?.to_string();
    assert!(refused.contains("a schema of its own"), "{refused}");
    Ok(())
}

/// Never waits for a turn.
fn impatient(layer: FenceLayer) -> FenceLayer {
    layer.wait(Duration::ZERO)
}

async fn refusals(site: Arc<Site>) -> Outcome {
    let layer = site.layer().await?.body_bytes_max(8);
    assert_eq!(site.ask(&layer, put("/a", grant(34), "first")).await, "200 first");
    let raw = |pairs: &[(&str, &str)]| {
        let add = |request: hyper::http::request::Builder, (name, value): &(&str, &str)| {
            request.header(*name, *value)
        };
        pairs.iter().fold(Request::put("/a"), add).body(String::new()).unwrap()
    };
    let (token, store) = (("Fencing-Token", "35"), ("Fencing-Store", STORE));
    for (request, wanted) in [
        (put("//%61/", grant(33), ""), "412 stale"),
        (put("/a", of_new_store(35), ""), "412 other_store"),
        (put("/a", grant(35).as_reader(), ""), "403 read_only"),
        (put("/a", grant(35), "123456789"), "413 too_large"),
        (put(&"/a".repeat(513), grant(35), ""), "414 too_large"),
        (put("/../a/a", grant(35), ""), "400 malformed"),
        (put("/x/%2e%2e/../b/a", grant(35), ""), "400 malformed"),
        (put("/b/c/..%2F..%2Fa", grant(35), ""), "400 malformed"),
        (put("/b/c/../../a", grant(35), ""), "400 malformed"),
        (raw(&[token, store, ("Fencing-Lock", "")]), "400 malformed"),
        (raw(&[]), "428 missing"),
        (raw(&[token]), "428 missing"),
        (raw(&[store]), "428 missing"),
        (raw(&[("Fencing-Token", "-1"), store]), "400 malformed"),
        (raw(&[("Fencing-Token", ""), store]), "400 malformed"),
        (raw(&[token, ("Fencing-Store", "store")]), "400 malformed"),
        (raw(&[token, token, store]), "400 malformed"),
        (raw(&[token, store, ("Fencing-Share", "read")]), "400 malformed"),
    ] {
        let shown = format!("{request:?}");
        assert_eq!(site.ask(&layer, request).await, wanted, "{shown}");
    }
    assert_eq!(site.ask(&layer, raw(&[("fencing-token", "\"34\""), store])).await, "200 ");
    assert_eq!(site.ask(&layer, put(&"/}".repeat(512), grant(1), "other")).await, "200 other");
    assert_eq!(site.done(), ["first", "", "other"]);

    let stale = layer.layer(site.service()).call(put("/a", grant(33), "")).await?;
    assert_eq!(reply(stale).await.1["highest"], "34");
    Ok(())
}

async fn client_leaves(site: Arc<Site>) -> Outcome {
    let (here, there) = (site.layer().await?, site.layer().await?);
    tokio::select! {
        answer = site.ask(&here, put("/a", grant(33), "slow")) => panic!("{answer}"),
        () = site.await_slow() => {}
    }
    for layer in [&here, &there] {
        assert_eq!(
            site.ask(&impatient(layer.clone()), put("/a", grant(34), "early")).await,
            "503 busy"
        );
    }
    assert_eq!(
        site.ask(&impatient(here.clone()), put("/a", grant(33), "stale")).await,
        "412 stale"
    );
    assert_eq!(site.ask(&here, put("/b", grant(1), "elsewhere")).await, "200 elsewhere");
    let there = there.wait(LONG);
    let (newer, ()) =
        tokio::join!(site.ask(&there, put("/a", grant(34), "newer")), async { site.end_slow() });
    soon("the layer is idle", here.idle()).await?;
    assert_eq!(
        (&*newer, site.done()),
        ("200 newer", ["elsewhere", "slow", "newer"].map(String::from).into())
    );
    Ok(())
}

async fn unanswered(site: Arc<Site>) -> Outcome {
    let layer = impatient(site.layer().await?.body_bytes_max(10));
    let mut read = put("/a", grant(33), "error");
    *read.method_mut() = hyper::Method::GET;
    for (request, wanted) in [
        (put("/a", grant(33), "not sent"), "503 unavailable"),
        (put("/a", grant(33), "panic"), "500 indeterminate"),
        (put("/a", grant(33), "long"), "502 indeterminate"),
        (read, "502 indeterminate"),
    ] {
        assert_eq!(site.ask(&layer, request).await, wanted);
        assert!(!site.turns().await?.reopen("/a").await?, "{wanted}");
    }
    for (failure, token) in [("error", 34), ("torn", 36)] {
        assert_eq!(site.ask(&layer, put("/a", grant(token), failure)).await, "502 indeterminate");
        for layer in [&layer, &impatient(site.layer().await?)] {
            assert_eq!(site.ask(layer, put("/a", grant(token + 1), "early")).await, "503 busy");
        }
        assert!(site.turns().await?.reopen("/a").await?);
        assert_eq!(site.ask(&layer, put("/a", grant(token), "stale")).await, "412 stale");
        assert_eq!(site.ask(&layer, put("/a", grant(token + 1), "newer")).await, "200 newer");
    }
    assert_eq!(site.done(), ["newer", "newer"]);
    Ok(())
}

async fn reopen_after(site: Arc<Site>) -> Outcome {
    let limited = async || Outcome::Ok(site.layer().await?.reopen_after(millis(1_500)).wait(LONG));
    let (here, there) = (limited().await?, limited().await?);
    assert_eq!(site.ask(&here, put("/a", grant(33), "slow")).await, "504 indeterminate");
    assert_eq!(
        site.ask(&impatient(there.clone()), put("/a", grant(34), "early")).await,
        "503 busy"
    );
    assert_eq!(site.ask(&there, put("/a", grant(34), "newer")).await, "200 newer");
    site.end_slow();
    soon("the layer is idle", here.idle()).await?;
    assert_eq!(site.done(), ["newer"]);
    Ok(())
}

async fn naming(site: Arc<Site>) -> Outcome {
    let all_in_one =
        |head: &hyper::http::request::Parts| (head.uri != "/health").then(|| "all".to_owned());
    let layer = site.layer().await?.resource(all_in_one).open_reads();
    let bare =
        |method, path| Request::builder().method(method).uri(path).body("bare".to_owned()).unwrap();
    assert_eq!(site.ask(&layer, bare("POST", "/health")).await, "200 bare");
    assert_eq!(site.ask(&layer, bare("GET", "/a")).await, "200 bare");
    assert_eq!(site.ask(&layer, bare("POST", "/a")).await, "428 missing");

    // The client's layer replaces all that an earlier grant has left, and the service learns the grant.
    let mut client = GrantLayer::new(grant(34)).layer(layer.layer(site.service()));
    let mut request = bare("PUT", "/a");
    *request.headers_mut() = headers(grant(1).as_reader());
    let response = client.call(request).await?;
    assert_eq!(response.extensions().get::<PresentedGrant>(), Some(&grant(34)));
    assert_eq!(answer_of(response).await, "200 bare");
    let mut read = bare("GET", "/b");
    *read.headers_mut() = headers(grant(33));
    assert_eq!(site.ask(&layer, read).await, "412 stale");
    Ok(())
}

async fn lost_answer(site: Arc<Site>) -> Outcome {
    let (layer, network) = site.layer_behind_network().await?;
    assert_eq!(site.ask(&layer, put("/a", grant(33), "first")).await, "200 first");
    network.cut_after(Direction::ToClient, 0)?;
    assert_eq!(site.ask(&layer, put("/a", grant(34), "unknown")).await, "503 unavailable");
    network.heal()?;
    soon("the turn is given back", layer.idle()).await?;
    assert_eq!(
        site.ask(&impatient(site.layer().await?), put("/a", grant(34), "next")).await,
        "200 next"
    );
    assert_eq!(site.done(), ["first", "next"]);
    Ok(())
}

async fn client_leaves_early(site: Arc<Site>) -> Outcome {
    let (layer, network) = site.layer_behind_network().await?;
    assert_eq!(site.ask(&layer, put("/a", grant(33), "first")).await, "200 first");
    network.hold(Direction::ToServer)?;
    let sent = network.counts()?.to_server.arrived;
    tokio::select! {
        answer = site.ask(&layer, put("/a", grant(33), "given up")) => panic!("{answer}"),
        asked = eventually("the state is asked", || Ok(network.counts()?.to_server.arrived > sent)) => asked?,
    }
    network.heal()?;
    soon("the turn is given back", layer.idle()).await?;
    assert_eq!(
        site.ask(&impatient(site.layer().await?), put("/a", grant(33), "next")).await,
        "200 next"
    );
    assert_eq!(site.done(), ["first", "next"]);
    Ok(())
}

/// Runs on a paused clock, so that it need not wait for the time limit.
fn stalled_body() -> Outcome {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()?;
    runtime.block_on(async {
        let site = Site::on("folder").await?;
        let never = axum::body::Body::from_stream(futures_util::stream::pending::<
            std::io::Result<String>,
        >());
        let request = put("/a", grant(33), "").map(|_| never);
        let response =
            soon("an answer", site.layer().await?.layer(site.service()).call(request)).await??;
        assert_eq!(answer_of(response).await, "400 malformed");
        Ok(())
    })
}

async fn bound(site: Arc<Site>) -> Outcome {
    let layer = site.layer().await?;
    for (token, lock, wanted) in [
        (5, None, "200 "),
        (6, Some("cuenta/é 7"), "200 "),
        (9_000, Some("migrations"), "412 other_lock"),
        (9_000, None, "412 other_lock"),
        (5, Some("cuenta/é 7"), "412 stale"),
        (7, Some("cuenta/é 7"), "200 "),
    ] {
        let client = lock.iter().fold(GrantLayer::new(grant(token)), |client, lock| {
            client.of_lock(&lock.parse().unwrap())
        });
        let response =
            client.layer(layer.layer(site.service())).call(put("/a", grant(1), "")).await?;
        assert_eq!(answer_of(response).await, wanted, "{token} {lock:?}");
    }
    Ok(())
}

async fn writing_reads(site: Arc<Site>) -> Outcome {
    let get = |grant, body| {
        let mut request = put("/a", grant, body);
        *request.method_mut() = hyper::Method::GET;
        request
    };
    let layer = impatient(site.layer().await?);
    let delete =
        Request::get("/a").header("X-HTTP-Method-Override", "DELETE").body(String::new())?;
    assert_eq!(site.ask(&layer.clone().open_reads(), delete).await, "428 missing");
    let layer = layer.reads_may_write();
    assert_eq!(site.ask(&layer, get(grant(33).as_reader(), "")).await, "403 read_only");
    assert_eq!(site.ask(&layer, get(grant(33), "error")).await, "502 indeterminate");
    assert_eq!(site.ask(&layer, put("/a", grant(34), "")).await, "503 busy");
    Ok(())
}
