//! The Leases as operators and other programs see and change them.

use cerrojo::{
    Break, ErrorKind, Identity, Locker, Once, Share,
    spi::{Acquired, Backend, Inspect, Lease, Request},
};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, granted, kind, ttl, until};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::site::{Cluster, JOB, Site, is_refused, on, request, request_for};

pub(crate) fn tests() -> Vec<Trial> {
    on!(
        Cluster::shared(),
        a_newcomer_takes_over_by_the_servers_time_and_not_by_renew_time,
        kubectl_shows_the_holder_and_no_owner_id,
        tokens_rise_across_deletions,
        a_waiter_enters_when_the_lease_is_deleted,
        a_holder_renews_while_its_namespace_is_deleted_and_then_learns_of_the_loss,
        what_others_add_to_a_lease_stays,
        a_lease_without_its_record_is_never_taken_for_free,
        a_copy_is_another_store_with_tokens_of_its_own,
        a_break_reaches_a_holder_of_the_store_before,
        a_client_deletes_what_it_has_left_free,
        a_prune_deletes_free_leases_and_no_others,
        a_full_record_takes_no_more_readers_and_loses_none,
    )
}

// Proves: progress, one-holder
async fn a_newcomer_takes_over_by_the_servers_time_and_not_by_renew_time(site: Site) -> Outcome {
    let renewed_in = |year| {
        let time = format!("{year}-01-01T00:00:00.000000Z");
        site.ask("PATCH", &site.lease_name()?, &json!({"spec": {"renewTime": time}}))
    };
    let newcomer = async || site.client("&clock_margin_ms=0").await;
    let mut live = granted(&site.direct().await?, &request()).await?;
    renewed_in(2001)?;
    assert!(is_refused(&newcomer().await?).await?);
    live.release().await?;
    granted(&site.direct().await?, &request_for(ttl(100))).await?;
    renewed_in(2101)?;
    until("a new process enters", async || Ok(!is_refused(&newcomer().await?).await?)).await
}

// Proves: safe-setup
async fn kubectl_shows_the_holder_and_no_owner_id(site: Site) -> Outcome {
    let client = site.direct().await?;
    let identity = Identity { host: Some("app-1".to_owned()), ..Identity::default() };
    let reader = || request().with_share(Share::Shared).with_identity(identity.clone());
    let get =
        |format| site.servers().kubectl(&["-n", &site.namespace, "get", "leases", "-o", format]);
    let mut first = granted(&client, &reader()).await?;
    let shown = format!(" app-1_{}", first.owner().short());
    assert!(
        get("wide")?.lines().any(|line| line.starts_with("cerrojo-job-") && line.contains(&shown))
    );
    let mut second = granted(&client, &reader()).await?;
    assert!(get("wide")?.contains(&format!("{shown}+1")));
    let (locks, once) = (Locker::new(client), Once::for_key("v1")?);
    let seen = async |guard: &cerrojo::FencedGuard, _: &_| {
        let all = get("json").unwrap();
        for owner in [first.owner(), guard.owner()] {
            assert!(all.contains(&owner.short()) && !all.contains(&owner.to_hex()), "{all}");
        }
        cerrojo::Result::<()>::Ok(())
    };
    assert!(matches!(locks.once("report", &once).run(seen).await?, cerrojo::Outcome::Ran(Ok(()))));
    first.release().await?;
    second.release().await?;
    assert!(!get("wide")?.contains("app-1"));
    Ok(())
}

// Proves: rising-tokens
async fn tokens_rise_across_deletions(site: Site) -> Outcome {
    let (clients, mut last) = ([site.direct().await?, site.direct().await?], None);
    for round in 0..20 {
        let mut lease = granted(&clients[round / 3 % 2], &request()).await?;
        assert!(Some(lease.grant().number) > last, "{lease:?} after {last:?}");
        last = Some(lease.grant().number);
        if round % 2 == 0 {
            lease.release().await?;
        }
        site.delete_lease()?;
    }
    Ok(())
}

/// The event of a deletion has the Lease as it was.
// Proves: progress
async fn a_waiter_enters_when_the_lease_is_deleted(site: Site) -> Outcome {
    let (holder, waiter) = (site.direct().await?, site.client("&poll_ms=3600000").await?);
    let (mut first, name) = (granted(&holder, &request()).await?, JOB.parse()?);
    // A change that it sees proves that its watch is open.
    let delete = async {
        until("it waits", async || Ok(holder.waiters(&name).await?.len() == 1)).await?;
        first.renew().await?;
        site.delete_lease()
    };
    let waiting = request().with_wait(LONG * 10);
    let both = async { tokio::try_join!(granted(&waiter, &waiting), delete) };
    let (next, ()) = cerrojo_tests::soon("it enters", both).await??;
    assert!(next.grant().number > first.grant().number);
    assert_eq!(kind(first.renew().await), Some(ErrorKind::Lost));
    Ok(())
}

/// The cluster has no controller that would empty and finalize the namespace, so the test does.
// Proves: loss-on-time
async fn a_holder_renews_while_its_namespace_is_deleted_and_then_learns_of_the_loss(
    site: Site,
) -> Outcome {
    let (client, path) = (site.direct().await?, format!("/api/v1/namespaces/{}", site.namespace));
    let mut lease = granted(&client, &request()).await?;
    let mut namespace = site.servers().request("DELETE", &path, &Value::Null)?.1;
    let is_refused_for = async |reason: &str| {
        let made = site.ask("POST", "?dryRun=All", &json!({"metadata": {"name": "new"}}));
        Ok(made.is_err_and(|error| format!("{error:?}").contains(reason)))
    };
    until("the server knows", async || is_refused_for("being terminated").await).await?;
    let new = Request::new("new".parse()?, ttl(9_000));
    check_error(
        &client.acquire(&new).await.unwrap_err(),
        &[ErrorKind::Invalid],
        &["being terminated"],
    )?;
    lease.renew().await?;
    site.delete_lease()?;
    namespace["spec"] = json!({"finalizers": []});
    site.servers().request("PUT", &format!("{path}/finalize"), &namespace)?;
    until("it is gone", async || is_refused_for("not found").await).await?;
    assert_eq!(kind(lease.renew().await), Some(ErrorKind::Lost));
    Ok(())
}

async fn what_others_add_to_a_lease_stays(site: Site) -> Outcome {
    let mut lease = granted(&site.direct().await?, &request()).await?;
    let added = json!({"labels": {"team": "a"}, "annotations": {"note": "b"}, "finalizers": ["example.com/c"]});
    site.ask("PATCH", &site.lease_name()?, &json!({"metadata": added}))?;
    lease.renew().await?;
    lease.release().await?;
    let metadata = &site.leases()?[0]["metadata"];
    let kept =
        [&metadata["labels"]["team"], &metadata["annotations"]["note"], &metadata["finalizers"][0]];
    assert_eq!(kept, ["a", "b", "example.com/c"]);
    Ok(())
}

// Proves: one-holder
async fn a_lease_without_its_record_is_never_taken_for_free(site: Site) -> Outcome {
    granted(&site.direct().await?, &request()).await?;
    let name = site.lease_name()?;
    for record in [json!("{"), json!(""), Value::Null] {
        site.ask(
            "PATCH",
            &name,
            &json!({"metadata": {"annotations": {"cerrojo/record": record}}}),
        )?;
        let error = site.direct().await?.acquire(&request()).await.unwrap_err();
        check_error(&error, &[ErrorKind::Corrupt], &[&name, "delete it"])?;
    }
    Ok(())
}

/// As Velero restores a namespace into a younger cluster: the objects come back without their `uid` and version.
// Proves: store-id, rising-tokens
async fn a_copy_is_another_store_with_tokens_of_its_own(site: Site) -> Outcome {
    let old = site.direct().await?;
    let lease = granted(&old, &request()).await?;
    let high = format!("\\\"token\\\":{}", 1_u64 << 40);
    for mut copy in [site.leases()?.remove(0), site.ask("GET", "cerrojo-store", &Value::Null)?] {
        let metadata = copy["metadata"].as_object_mut().unwrap();
        site.ask("DELETE", metadata["name"].as_str().unwrap(), &Value::Null)?;
        metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
        let text =
            copy.to_string().replace(&format!("\\\"token\\\":{}", lease.grant().number), &high);
        site.ask("POST", "", &text.parse()?)?;
    }
    assert!(site.leases()?[0].to_string().contains(&high));
    let new = site.direct().await?;
    // The old holder keeps others out. But its token must not become one of the new store.
    let name = JOB.parse()?;
    assert!(is_refused(&new).await?);
    assert_eq!(kind(new.resume(&name, lease.owner(), ttl(9_000)).await), Some(ErrorKind::Lost));
    new.release(&name, lease.owner()).await?;
    let first = granted(&new, &request()).await?.grant();
    assert_ne!(first.store, old.store_id());
    check_error(&old.holder(&name).await.unwrap_err(), &[ErrorKind::Corrupt], &["connect again"])?;
    site.delete_lease()?;
    assert!(granted(&new, &request()).await?.grant().number > first.number);
    Ok(())
}

/// That holder renews without a read, and so knows nothing of the new store until its Lease changes.
// Proves: breaking
async fn a_break_reaches_a_holder_of_the_store_before(site: Site) -> Outcome {
    let mut lease = granted(&site.direct().await?, &request()).await?;
    site.ask("DELETE", "cerrojo-store", &Value::Null)?;
    let (new, name) = (site.direct().await?, JOB.parse()?);
    assert_eq!(new.break_holder(&name, "00000000", Break::AtExpiry).await?, None);
    lease.renew().await?;
    assert!(new.break_lock(&name, Break::AtExpiry).await?.is_some());
    assert_eq!(kind(lease.renew().await), Some(ErrorKind::Corrupt));
    Ok(())
}

// Proves: clean-up
async fn a_client_deletes_what_it_has_left_free(site: Site) -> Outcome {
    let (locks, other) =
        (Locker::new(site.client("&delete_after_ms=2000").await?), site.locker().await?);
    locks.acquire("taken since").await?.release().await?;
    let taken = other.acquire("taken since").ttl(ttl(600_000)).await?;
    let held = locks.acquire("held").ttl(ttl(600_000)).await?;
    locks.acquire("free").await?.release().await?;
    eventually("one is deleted", || Ok(site.leases()?.len() == 2)).await?;
    held.release().await?;
    eventually("the next is deleted", || Ok(site.leases()?.len() == 1)).await?;
    Ok(taken.release().await?)
}

// Proves: clean-up
async fn a_prune_deletes_free_leases_and_no_others(site: Site) -> Outcome {
    let locks = site.locker().await?;
    site.ask("POST", "", &json!({"metadata": {"name": "of-another-program"}}))?;
    locks.acquire("free").await?.release().await?;
    let held = locks.acquire("held").ttl(ttl(600_000)).await?;
    assert_eq!((locks.prune().await?, site.leases()?.len()), (1, 1));
    assert_eq!(Locker::new(site.client("&format=client-go").await?).prune().await?, 0);
    site.ask("GET", "of-another-program", &Value::Null)?;
    Ok(held.release().await?)
}

/// Each quote of a label takes two bytes.
// Proves: bounded-cost
async fn a_full_record_takes_no_more_readers_and_loses_none(site: Site) -> Outcome {
    let (client, mut readers) = (site.direct().await?, Vec::new());
    let identity =
        Identity { host: Some("h".repeat(20_000)), pid: None, label: Some("\"".repeat(256)) };
    let reader = || request().with_share(Share::Shared).with_identity(identity.clone());
    while let Acquired::Granted(lease) = client.acquire(&reader()).await? {
        readers.push(lease);
    }
    assert_eq!(readers.len(), 8);
    readers[0].renew().await?;
    let waiting = reader().with_wait(LONG);
    tokio::try_join!(granted(&client, &waiting), async { Ok(readers[0].release().await?) })
        .map(drop)
}
