//! The crate `cerrojo-server`, in a program of the user's.

use std::{net::SocketAddr, num::NonZeroU32, path::PathBuf, time::Duration};

use cerrojo::{
    FencedLocker,
    fence::http::{FenceLayer, FolderTurns},
};
use cerrojo_server::{
    Limits, Server, Settings, StoreSource, TlsFiles,
    proxy::{Proxy, ProxySettings, Target},
};
use cerrojo_testbed::{HttpServer, Response};
use tokio::{sync::oneshot, task};

use crate::{
    program::send,
    samples::{self, STORE},
};

tests![a_server_runs_until_it_is_stopped, a_proxy_runs_until_it_is_stopped];

async fn a_server_runs_until_it_is_stopped() {
    let mut settings: Settings = Settings::new(StoreSource::Url("memory:".to_owned()));
    let Settings { store, listen, tls, tokens, without_tls, without_credentials, limits, .. } =
        settings.clone();
    let _: (StoreSource, Option<TlsFiles>, Option<PathBuf>, Limits) = (store, tls, tokens, limits);
    assert!(listen == Settings::LISTEN && !without_tls && !without_credentials);
    let path = PathBuf::new;
    let _ = (
        StoreSource::File(path()),
        TlsFiles { cert: path(), key: path(), client_ca: Some(path()) }.clone(),
    );
    let (mut limits, many) = (Limits::default(), NonZeroU32::new(1_000).unwrap());
    limits.request_time = Duration::from_secs(60);
    (limits.client_waits_max, limits.client_locks_max, limits.client_rate_max) = (many, many, many);
    (limits.requests_max, limits.locks_max, limits.connections_max) = (many, many, many);
    (settings.limits, settings.listen) = (limits, SocketAddr::from(([127, 0, 0, 1], 0)));

    let server: Server = Server::start(settings).await.unwrap();
    let url: String = server.url();
    let (stop, stopped) = oneshot::channel::<()>();
    let client = async {
        let locks = FencedLocker::connect(&url).await.unwrap();
        locks.acquire("served").await.unwrap().release().await.unwrap();
        drop(stop);
    };
    tokio::join!(server.run(async { drop(stopped.await) }), client);
}

async fn a_proxy_runs_until_it_is_stopped() {
    let service = HttpServer::start(|request| {
        Some(Response::new(if request.target == "/shop/a" { 200 } else { 404 }, &[], ""))
    })
    .unwrap();
    let to: Target = format!("http://127.0.0.1:{}/shop", service.port()).parse().unwrap();
    assert_eq!((to.host(), to.port(), to.prefix()), ("127.0.0.1", service.port(), "/shop"));
    assert_eq!(to.to_string().parse::<Target>().unwrap(), to.clone());
    let folder = samples::folder();
    let fence = FenceLayer::new(FolderTurns::open(folder.path()).await.unwrap());
    let settings = ProxySettings { listen: SocketAddr::from(([127, 0, 0, 1], 0)), to, fence };
    let proxy: Proxy = Proxy::start(settings.clone()).unwrap();
    let port = proxy.url().trim_end_matches('/').rsplit(':').next().unwrap().parse().unwrap();
    let client = task::spawn_blocking(move || {
        let store = format!("Fencing-Store: {STORE}");
        ["Fencing-Token: 5", "Fencing-Token: 4"]
            .map(|token| send(port, "PUT /a", &[token, &store], "").status)
    });
    proxy.run(async { assert_eq!(client.await.unwrap(), [200, 412]) }).await;
}
