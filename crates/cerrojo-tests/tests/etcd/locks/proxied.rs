//! Behind `etcd grpc-proxy`, which passes on not quite what a server says.

use std::time::Duration;

use cerrojo::{Instant, Locker, backend::etcd::Etcd};
use cerrojo_testbed::EtcdGrpcProxy;
use cerrojo_tests::{LONG, Outcome, connected, goes_on, soon, ttl};

use super::site::{Locks, NAME, Site};

async fn locks(site: &Site, proxy: &EtcdGrpcProxy) -> Outcome<Locks> {
    let url = format!("etcd://{}/{}", proxy.address(), site.prefix);
    Ok(Locker::new(connected(|| Etcd::connect(&url)).await?))
}

pub(crate) async fn a_lock_behind_a_grpc_proxy_is_kept(site: Site) -> Outcome {
    let proxy = EtcdGrpcProxy::start(&site.server)?;
    let locks = locks(&site, &proxy).await?;
    let guard = locks.acquire(NAME).ttl(ttl(15_000)).await?;
    goes_on(&guard).await?;
    locks.acquire("other").ttl(ttl(15_000)).await?.release().await?;
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}

/// By themselves waiters look after 20 s.
pub(crate) async fn waiters_behind_a_grpc_proxy_enter_at_once(site: Site) -> Outcome {
    let proxy = EtcdGrpcProxy::start(&site.server)?;
    let mut guard = site.locks().await?.1.acquire(NAME).await?;
    for _ in 0..3 {
        let waiting = locks(&site, &proxy).await?;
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
