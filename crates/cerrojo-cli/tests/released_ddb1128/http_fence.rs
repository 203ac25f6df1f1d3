//! The layers for an HTTP service and for its clients.

use std::{
    convert::Infallible,
    error::Error,
    future::{self, Ready},
    pin::Pin,
    task::{Context, Poll},
};

use cerrojo::{
    Result,
    fence::{
        PresentedGrant,
        http::{
            Body, Entry, FENCING_SHARE, FENCING_STORE, FENCING_TOKEN, FenceLayer, Fenced,
            FolderTurns, GrantLayer, NotSent, RESOURCE_BYTES_MAX, RedisTurns, TurnId, Turns,
            WithGrant, headers, path_resource,
        },
        state::StateFile,
    },
};
use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request, Response, body::Bytes, http::request::Parts};
use tower_layer::Layer;
use tower_service::Service;

use crate::{
    locks::LONG,
    samples::{self, STORE, reader, stranger, writer},
};

tests![a_service_is_fenced, a_grant_becomes_headers];

type Boxed<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// A state of the user's.
#[derive(Debug)]
struct Outer(FolderTurns);

impl Turns for Outer {
    fn enter<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        turn: &'a TurnId,
    ) -> Boxed<'a, Entry> {
        Box::pin(async move {
            Ok(match self.0.enter(resource, grant, turn).await? {
                Entry::Admitted(turn) => Entry::Admitted(TurnId::from(turn.as_str().to_owned())),
                Entry::Stale(stale) => Entry::Stale(stale as cerrojo::fence::Stale),
                Entry::OtherStore(store) => Entry::OtherStore(store as Option<cerrojo::StoreId>),
                other => other,
            })
        })
    }

    fn leave<'a>(&'a self, resource: &'a str, turn: &'a TurnId) -> Boxed<'a, ()> {
        self.0.leave(resource, turn)
    }

    fn reopen<'a>(&'a self, resource: &'a str) -> Boxed<'a, bool> {
        self.0.reopen(resource)
    }
}

/// It answers with the request's body.
#[derive(Clone)]
struct Echo;

impl Service<Request<Body>> for Echo {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        future::ready(Ok(Response::new(request.into_body())))
    }
}

async fn a_service_is_fenced() {
    let folder = samples::folder();
    let turns: FolderTurns = FolderTurns::open(folder.path()).await.unwrap();
    let layer: FenceLayer = FenceLayer::new(Outer(turns.clone()))
        .resource(|head: &Parts| Some(path_resource(head.uri.path(), 2)))
        .open_reads()
        .wait(LONG)
        .reopen_after(LONG)
        .body_bytes_max(FenceLayer::BODY_BYTES_MAX);
    let service: Fenced<Echo> = layer.clone().layer(Echo);
    for (grant, status) in [(writer(5), 200), (writer(4), 412), (stranger(), 412), (reader(8), 403)]
    {
        let mut client: WithGrant<Fenced<Echo>> =
            GrantLayer::new(grant).clone().layer(service.clone()).clone();
        let request = Request::put("/accounts/7/debit").body(Full::new(Bytes::from("10"))).unwrap();
        let response: Response<Body> = client.call(request).await.unwrap();
        assert_eq!(response.status(), status);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body == "10", status == 200);
    }
    layer.idle().await;
    let fence: StateFile = turns.fence("/accounts/7");
    assert_eq!(fence.state().await.unwrap().highest(), 5);
    assert_eq!(turns.taken().await.unwrap(), Vec::<String>::new());
}

async fn a_grant_becomes_headers() {
    let names = [FENCING_TOKEN, FENCING_STORE, FENCING_SHARE];
    assert_eq!(names, ["fencing-token", "fencing-store", "fencing-share"]);
    let headers: HeaderMap = headers(reader(8));
    assert_eq!(names.map(|name| headers[name].to_str().unwrap()), ["8", STORE, "shared"]);
    assert_eq!(path_resource("/accounts/7/debit", 0), "/");
    assert!(RESOURCE_BYTES_MAX >= 1_024_usize);
    let error: Box<dyn Error + Send + Sync> = Box::new(NotSent("no connection".into()));
    assert!(error.is::<NotSent>());
}

#[allow(dead_code, reason = "it has to compile")]
fn in_redis(redis: redis::aio::MultiplexedConnection) -> String {
    RedisTurns::new(redis, "shop").clone().key("/accounts/7")
}
