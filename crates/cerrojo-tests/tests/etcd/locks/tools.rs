//! Cerrojo beside etcd's own tools: `etcdctl lock`, the server's Lock call, and `etcd grpc-proxy`.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    time::Duration,
};

use cerrojo::{Break, ErrorKind, Instant, LeaseState, Locker, backend::etcd::Etcd};
use cerrojo_testbed::{EtcdGrpcProxy, Process};
use cerrojo_tests::{LONG, Outcome, connected, eventually, goes_on, kind_of, millis, soon, ttl};

use super::site::{Locks, NAME, Site};

/// `etcdctl lock` with a command that says that it has the lock, and keeps it as long as the file is there.
fn etcdctl_lock(site: &Site, file: &Path) -> Outcome<Process> {
    fs::write(file, "")?;
    let script = format!("echo entered; while [ -e {} ]; do sleep 0.02; done", file.display());
    let name = format!("{}{NAME}", site.prefix);
    let mut command = site.server.etcdctl_command(&["lock", &name, "--", "sh", "-c", &script])?;
    command.env("PATH", "/usr/bin:/bin");
    Ok(Process::spawn(&mut command)?)
}

// Proves: other-clients
pub(crate) async fn etcdctl_and_cerrojo_share_one_queue(site: Site) -> Outcome {
    let folder = tempfile::tempdir()?;
    let [first_file, last_file] = ["first", "last"].map(|name| folder.path().join(name));
    let (_, locks) = site.locks().await?;
    let first = etcdctl_lock(&site, &first_file)?;
    assert_eq!(first.line(LONG)?, "entered");
    assert_eq!(kind_of(&locks.try_acquire(NAME).await), Some(ErrorKind::Contended));
    let ours = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire(NAME).wait(LONG).await }
    });
    eventually("two in the queue", || Ok(site.queue()?.len() == 2)).await?;
    let last = etcdctl_lock(&site, &last_file)?;
    eventually("three in the queue", || Ok(site.queue()?.len() == 3)).await?;
    assert!(!ours.is_finished(), "entered beside etcdctl");
    fs::remove_file(&first_file)?;
    let guard = soon("our grant", ours).await???;
    assert!(last.line(millis(300)).is_err(), "etcdctl entered beside us");
    assert_eq!(guard.state(), LeaseState::Held);
    guard.release().await?;
    assert_eq!(last.line(LONG)?, "entered");
    fs::remove_file(&last_file)?;
    Ok(locks.acquire(NAME).wait(LONG).await?.release().await?)
}

// Proves: other-clients
pub(crate) async fn shares_keep_etcdctl_out_until_all_have_gone_and_wait_for_it(
    site: Site,
) -> Outcome {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("file");
    let (_, locks) = site.locks().await?;
    let first = locks.acquire(NAME).shared().await?;
    let last = locks.acquire(NAME).shared().await?;
    let theirs = etcdctl_lock(&site, &file)?;
    eventually("etcdctl waits", || Ok(site.queue()?.len() == 3)).await?;
    // The waiter's direct predecessor releases first.
    for reader in [last, first] {
        assert!(theirs.line(millis(300)).is_err(), "etcdctl entered beside a reader");
        reader.release().await?;
    }
    assert_eq!(theirs.line(LONG)?, "entered");
    assert_eq!(kind_of(&locks.try_acquire(NAME).shared().await), Some(ErrorKind::Contended));
    let ours = tokio::spawn(async move { locks.acquire(NAME).permits(1, 2).wait(LONG).await });
    eventually("we wait", || Ok(site.queue()?.len() == 2)).await?;
    assert!(!ours.is_finished(), "entered beside etcdctl");
    fs::remove_file(&file)?;
    Ok(soon("our grant", ours).await???.release().await?)
}

pub(crate) async fn a_lock_of_etcdctls_is_shown_and_can_be_broken_at_once_only(
    site: Site,
) -> Outcome {
    let folder = tempfile::tempdir()?;
    let (_, locks) = site.locks().await?;
    let theirs = etcdctl_lock(&site, &folder.path().join("file"))?;
    assert_eq!(theirs.line(LONG)?, "entered");
    let shown = locks.list(None, 10).await?;
    assert_eq!(shown.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>(), [NAME]);
    let refused = locks.break_lock(&NAME.parse()?, Break::AtExpiry).await;
    assert_eq!(kind_of(&refused), Some(ErrorKind::Invalid));
    assert!(locks.break_lock(&NAME.parse()?, Break::Now).await?.is_some());
    Ok(locks.try_acquire(NAME).await?.release().await?)
}

/// What the server answers to a call of its JSON gateway.
pub(crate) fn gateway(address: &str, path: &str, body: &str) -> Outcome<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LONG))?;
    write!(stream, "POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
    let mut said = String::new();
    stream.read_to_string(&mut said)?;
    Ok(said)
}

/// The lease of a new session, in decimal digits.
fn granted_lease(address: &str, seconds: u32) -> Outcome<String> {
    let said = gateway(address, "lease/grant", &format!("{{\"TTL\":{seconds}}}"))?;
    let behind = said.split("\"ID\":\"").nth(1).ok_or("a lease has an id")?;
    Ok(behind.split('"').next().unwrap_or_default().to_owned())
}

/// Before 3.5, the server's own Lock call succeeds for a waiter whose lease has expired. Cerrojo grants only when the
/// store proves that the entry exists, has a live lease and is first in the queue.
// Proves: one-holder
pub(crate) async fn a_waiter_whose_lease_died_is_granted_by_the_server_and_not_by_us(
    site: Site,
) -> Outcome {
    let address = site.server.address();
    // The name is `raw` in Base64.
    let lock = |lease: &str| format!("{{\"name\":\"cmF3\",\"lease\":{lease}}}");
    let holder = granted_lease(&address, 60)?;
    assert!(gateway(&address, "lock/lock", &lock(&holder))?.contains("\"key\""));
    let waiter = granted_lease(&address, 1)?;
    let waiting = tokio::task::spawn_blocking({
        let (address, lock) = (address.clone(), lock(&waiter));
        move || gateway(&address, "lock/lock", &lock).map_err(|_| "no answer")
    });
    let places = || site.server.etcdctl(&["get", "--prefix", "--keys-only", "raw/"]);
    for count in [2, 1] {
        let what = "a waiter that comes, and goes with its lease";
        eventually(what, || Ok(places()?.matches("raw/").count() == count)).await?;
    }
    gateway(&address, "lease/revoke", &format!("{{\"ID\":{holder}}}"))?;
    let answer = soon("the answer", waiting).await???;
    assert!(["\"key\"", "session is expired"].iter().any(|it| answer.contains(it)), "{answer}");
    assert_eq!(places()?, "");

    let (_, locks) = site.locks().await?;
    let guard = locks.acquire(NAME).ttl(ttl(60_000)).await?;
    let (_, others) = site.locks().await?;
    let waiting = tokio::spawn(async move { others.acquire(NAME).wait(LONG).await });
    site.until_somebody_waits().await?;
    // The waiter's next entry may have the same key, but it has a later token.
    let later = locks.acquire("other").await?.token().get();
    site.revoke_lease_of(&site.queue()?[1])?;
    guard.release().await?;
    let guard = soon("the waiter", waiting).await???;
    assert!(guard.token().get() > later, "held by a dead place");
    assert_eq!(guard.state(), LeaseState::Held);
    Ok(guard.release().await?)
}

async fn locks_behind(site: &Site, proxy: &EtcdGrpcProxy) -> Outcome<Locks> {
    let url = format!("etcd://{}/{}", proxy.address(), site.prefix);
    Ok(Locker::new(connected(|| Etcd::connect(&url)).await?))
}

pub(crate) async fn a_lock_behind_a_grpc_proxy_is_kept(site: Site) -> Outcome {
    let proxy = EtcdGrpcProxy::start(&site.server)?;
    let locks = locks_behind(&site, &proxy).await?;
    let guard = locks.acquire(NAME).ttl(ttl(15_000)).await?;
    goes_on(&guard).await?;
    locks.acquire("other").ttl(ttl(15_000)).await?.release().await?;
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}

/// Waiters poll only after 20 s, so an earlier grant proves that the watch works.
pub(crate) async fn waiters_behind_a_grpc_proxy_enter_at_once(site: Site) -> Outcome {
    let proxy = EtcdGrpcProxy::start(&site.server)?;
    let mut guard = site.locks().await?.1.acquire(NAME).await?;
    for _ in 0..3 {
        let waiting = locks_behind(&site, &proxy).await?;
        let next =
            tokio::spawn(async move { waiting.acquire(NAME).ttl(ttl(30_000)).wait(LONG).await });
        site.until_somebody_waits().await?;
        let released = Instant::now();
        guard.release().await?;
        guard = soon("the next", next).await???;
        let late = Instant::now().since(released);
        assert!(late < Duration::from_secs(10), "entered after {late:?}");
    }
    Ok(guard.release().await?)
}
