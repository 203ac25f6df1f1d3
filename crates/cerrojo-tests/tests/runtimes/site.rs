//! A store that one test has for itself, and the runtimes and child processes that use it.

use std::{
    io,
    sync::{Arc, Mutex, Weak},
};

use cerrojo::{AnyLocker, OwnerId};
use cerrojo_testbed::{KubeCluster, Proxy, Shared, need};
use cerrojo_tests::{
    Outcome, connected, runtime,
    stores::{KubeStore, MYSQL, Running, STORES},
};
use libtest_mimic::Trial;
use tokio::runtime::{Builder, Runtime};

/// A TTL that does not end during a test, and the longest that Redlock grants.
pub(crate) const ENDLESS_MS: u64 = 60_000;

const HOST: &str = "127.0.0.1:";

/// One test for each of these stores. It gets the store's URL.
pub(crate) fn on(name: &str, stores: &[&'static str], proof: fn(&str) -> Outcome) -> Vec<Trial> {
    let test = |store: &&'static str| {
        if *store == "kubernetes" {
            return on_kubernetes(name, proof);
        }
        let row = STORES.into_iter().chain([MYSQL]).find(|(name, ..)| name == store);
        let is_ignored = row.is_some_and(|(_, program, _)| need(program).is_ignored());
        let start = row.map_or(local as fn() -> _, |(.., start)| start);
        let test = Trial::test(format!("{store}::{name}"), move || {
            let (url, _servers) = start()?;
            runtime().block_on(connected(|| cerrojo::init_store(&url, &[])))?;
            proof(&url)
        });
        test.with_ignored_flag(is_ignored)
    };
    stores.iter().map(test).collect()
}

/// A cluster starts slowly, so each test gets a namespace in the same one. It runs while one of them is still to end.
fn on_kubernetes(name: &str, proof: fn(&str) -> Outcome) -> Trial {
    static CLUSTER: Mutex<Weak<Shared<KubeCluster>>> = Mutex::new(Weak::new());
    let mut known = CLUSTER.lock().unwrap();
    let shared = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&shared);
    let test = Trial::test(format!("kubernetes::{name}"), move || {
        let cluster = shared.get_or_start(KubeCluster::start)?;
        let url = KubeStore::on(&cluster)?.url;
        runtime().block_on(connect(&url))?;
        proof(&url)
    });
    test.with_ignored_flag(KubeCluster::PROGRAMS.iter().any(|it| need(it).is_ignored()))
}

fn local() -> io::Result<Running> {
    let folder = tempfile::tempdir()?;
    Ok((format!("local:{}", folder.path().join("store").display()), Box::new(folder)))
}

/// A runtime that runs only within `block_on`.
pub(crate) fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

pub(crate) async fn connect(url: &str) -> cerrojo::Result<AnyLocker> {
    connected(|| AnyLocker::connect(url)).await
}

/// The short owner id of the holder, as a new client sees it.
pub(crate) fn holder(url: &str, name: &str) -> Outcome<Option<String>> {
    let holder = runtime().block_on(async { connect(url).await?.holder(&name.parse()?).await })?;
    Ok(holder.map(|holder| holder.owner))
}

pub(crate) fn is_held_by(url: &str, name: &str, owner: OwnerId) -> Outcome<bool> {
    Ok(holder(url, name)? == Some(owner.short()))
}

/// A proxy in front of the store's one server, and the URL that leads through it.
pub(crate) fn behind_proxy(url: &str) -> Outcome<(Proxy, String)> {
    let (before, port) = url.split_once(HOST).ok_or("the URL names no server")?;
    let after = port.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let proxy = Proxy::start(port[..port.len() - after.len()].parse()?)?;
    let url = format!("{before}{}{after}", proxy.address());
    Ok((proxy, url))
}
