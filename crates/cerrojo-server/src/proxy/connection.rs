//! One client's connection to the proxy.

use std::{convert::Infallible, net::SocketAddr, pin::pin, time::Duration};

use cerrojo::fence::http::{Body, FENCING_TOKEN, Fenced};
use hyper::{
    Request, Response,
    body::Incoming,
    header::{HeaderName, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower_service::Service;

use super::forward::Forward;

/// Longer than the 60 s after which most load balancers close a connection themselves.
const IDLE_MAX: Duration = Duration::from_secs(75);
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// After `stopping`, it ends with its open request.
pub(super) async fn serve(
    (stream, peer): (TcpStream, SocketAddr),
    service: Fenced<Forward>,
    stopping: CancellationToken,
    requests: TaskTracker,
) {
    let service =
        service_fn(move |request| requests.track_future(answer(service.clone(), peer, request)));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    if stopping.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        drop(connection.await);
    }
}

async fn answer(
    mut service: Fenced<Forward>,
    peer: SocketAddr,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let client = peer.ip().to_canonical().to_string();
    if let Ok(client) = HeaderValue::from_str(&client) {
        request.headers_mut().append(FORWARDED_FOR, client);
    }
    // Without the query, which may have a secret.
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let token = request.headers().get(FENCING_TOKEN).and_then(|token| token.to_str().ok());
    let token = token.and_then(|token| token.parse::<u64>().ok());
    let response = service.call(request).await?;
    tracing::info!(client, %method, path, token, status = response.status().as_u16(), "request");
    Ok(response)
}
