//! A state for the layer, and a service that does what the body of a request says.

use std::{
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use cerrojo::fence::{
    PresentedGrant,
    http::{Body, FenceLayer, FolderTurns, NotSent, RedisTurns, TableTurns, Turns, headers},
    postgres::FenceTable,
};
use cerrojo_testbed::{PostgresServer, Proxy, RedisServer};
use cerrojo_tests::{LONG, Outcome};
use futures_util::{FutureExt, future::BoxFuture, stream};
use http_body_util::BodyExt;
use hyper::{Request, Response};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::Notify;
use tokio_postgres::NoTls;
use tower_layer::Layer;
use tower_service::Service;

use crate::servers::postgres;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The kinds of state, each with the program that it needs.
pub(super) const KINDS: [(&str, &str); 3] =
    [("folder", "sh"), ("redis", "redis-server"), ("postgres", "postgres")];

pub(super) struct Site {
    state: State,
    done: Mutex<Vec<String>>,
    slow_has_begun: Notify,
    slow_may_end: Notify,
}

enum State {
    Folder(TempDir),
    Redis(Box<RedisServer>),
    Postgres(Box<PostgresServer>),
}

impl Site {
    pub(super) async fn on(kind: &str) -> Outcome<Arc<Self>> {
        let state = match kind {
            "folder" => State::Folder(tempfile::tempdir()?),
            "redis" => State::Redis(RedisServer::start()?.into()),
            _ => {
                let server = postgres()?;
                server.create_role("service", "")?;
                in_table(&server.url("app", "app")).init(&["service"]).await?;
                State::Postgres(server.into())
            }
        };
        let (slow_has_begun, slow_may_end) = Default::default();
        Ok(Arc::new(Self { state, done: Mutex::default(), slow_has_begun, slow_may_end }))
    }

    pub(super) async fn turns(&self) -> Outcome<Box<dyn Turns>> {
        Ok(self.at(self.port()).await?.0)
    }

    /// Each call returns the layer of another instance of the service.
    pub(super) async fn layer(&self) -> Outcome<FenceLayer> {
        Ok(self.at(self.port()).await?.1)
    }

    pub(super) async fn layer_behind_network(&self) -> Outcome<(FenceLayer, Proxy)> {
        let network = Proxy::start(self.port())?;
        Ok((self.at(network.port()).await?.1, network))
    }

    fn port(&self) -> u16 {
        match &self.state {
            State::Folder(_) => 0,
            State::Redis(server) => server.port(),
            State::Postgres(server) => server.port(),
        }
    }

    async fn at(&self, port: u16) -> Outcome<(Box<dyn Turns>, FenceLayer)> {
        fn both(turns: impl Turns + Clone) -> (Box<dyn Turns>, FenceLayer) {
            (Box::new(turns.clone()), FenceLayer::new(turns))
        }
        Ok(match &self.state {
            State::Folder(folder) => {
                both(FolderTurns::open(folder.path().join("new/fences")).await?)
            }
            State::Redis(_) => {
                let client = redis::Client::open(format!("redis://127.0.0.1:{port}"))?;
                let limits = ConnectionManagerConfig::new().set_response_timeout(Some(LONG));
                let limits = limits.set_connection_timeout(Some(LONG));
                both(RedisTurns::new(
                    ConnectionManager::new_with_config(client, limits).await?,
                    "shop",
                ))
            }
            State::Postgres(server) => {
                let url = server.url("service", "app");
                both(in_table(&url.replace(&server.address(), &format!("127.0.0.1:{port}"))))
            }
        })
    }

    pub(super) fn service(self: &Arc<Self>) -> Obedient {
        Obedient(Arc::clone(self))
    }

    pub(super) async fn ask(
        self: &Arc<Self>,
        layer: &FenceLayer,
        request: Request<String>,
    ) -> String {
        let Ok(response) = layer.layer(self.service()).call(request).await;
        answer_of(response).await
    }

    /// The bodies of the requests that have taken effect.
    pub(super) fn done(&self) -> Vec<String> {
        self.done.lock().unwrap().clone()
    }

    pub(super) async fn await_slow(&self) {
        self.slow_has_begun.notified().await;
    }

    pub(super) fn end_slow(&self) {
        self.slow_may_end.notify_one();
    }

    async fn obey(&self, request: Request<Body>) -> Result<Response<axum::body::Body>, Error> {
        let (head, body) = request.into_parts();
        let order = String::from_utf8(body.collect().await?.to_bytes().into())?;
        let torn = || stream::iter([Ok("half"), Err("the connection broke")]);
        match order.as_str() {
            "error" => return Err("the connection broke".into()),
            "not sent" => return Err(NotSent("no connection".into()).into()),
            "panic" => std::panic::resume_unwind(Box::new(())),
            "torn" => return Ok(Response::new(axum::body::Body::from_stream(torn()))),
            "long" => return Ok(Response::new("long".repeat(10).into())),
            "slow" => {
                self.slow_has_begun.notify_one();
                self.slow_may_end.notified().await;
            }
            _ => {}
        }
        self.done.lock().unwrap().push(order.clone());
        let mut response = Response::new(order.into());
        *response.extensions_mut() = head.extensions;
        Ok(response)
    }
}

#[derive(Clone)]
pub(super) struct Obedient(Arc<Site>);

impl Service<Request<Body>> for Obedient {
    type Response = Response<axum::body::Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let site = Arc::clone(&self.0);
        async move { site.obey(request).await }.boxed()
    }
}

fn in_table(url: &str) -> TableTurns {
    TableTurns::new(FenceTable::named("web", "shop").unwrap(), url.parse().unwrap(), NoTls)
}

pub(super) fn put(path: &str, grant: PresentedGrant, body: &str) -> Request<String> {
    let mut request = Request::put(path).body(body.to_owned()).unwrap();
    *request.headers_mut() = headers(grant);
    request
}

/// The status, and the body as a problem or as a string.
pub(super) async fn reply(response: Response<Body>) -> (u16, Value) {
    let (head, body) = response.into_parts();
    let (status, body) = (head.status.as_u16(), body.collect().await.unwrap().to_bytes());
    if status == 200 {
        return (status, String::from_utf8_lossy(&body).into());
    }
    let problem: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(head.headers["content-type"], "application/problem+json");
    assert_eq!(head.headers.contains_key("retry-after"), status == 503);
    assert!(
        problem["status"] == status
            && problem["title"].is_string()
            && problem["detail"].is_string()
    );
    (status, problem)
}

/// The status, and then the body or the problem's kind.
pub(super) async fn answer_of(response: Response<Body>) -> String {
    let (status, body) = reply(response).await;
    format!("{status} {}", body.as_str().or_else(|| body["kind"].as_str()).unwrap())
}
