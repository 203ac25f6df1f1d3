//! An HTTP service with one value that knows no token, and its client: for the suite of fences, behind the layer and the proxy.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use axum::{Router, routing::get};
use cerrojo::{FencedGuard, clock, fence::http::GrantLayer};
use cerrojo_fence_suite::{Client, Failure, Rejection};
use http_body_util::BodyExt;
use hyper::{Method, Request, StatusCode};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::TokioExecutor,
};
use tower_layer::Layer;
use tower_service::Service;

use crate::{child::say, time::millis};

pub const PATH: &str = "/value";

/// The service has no lock, and writes a moment after the request has come. So only the fence keeps requests in order.
pub fn service(folder: &Path) -> Router {
    static DRAFTS: AtomicU64 = AtomicU64::new(0);
    let (file, same) = (folder.join("value"), folder.join("value"));
    let write = async move |value: String| {
        let number = DRAFTS.fetch_add(1, Ordering::Relaxed);
        let draft = file.with_extension(format!("{}-{number}", std::process::id()));
        clock::sleep(millis(2)).await;
        fs::write(&draft, value).and_then(|()| fs::rename(draft, file)).unwrap();
    };
    Router::new().route(PATH, get(async move || fs::read(same).unwrap_or_default()).put(write))
}

/// Serves in a child process, which says `open` first.
pub async fn serve(address: &str, service: Router) {
    let socket = tokio::net::TcpListener::bind(address).await.unwrap();
    say("open");
    axum::serve(socket, service).await.unwrap();
}

/// Asks the instances of the service in turn.
pub struct ValueClient {
    client: legacy::Client<HttpConnector, String>,
    addresses: Vec<String>,
}

impl ValueClient {
    /// `addresses` are `HOST:PORT`, with commas between them.
    pub fn of(addresses: &str) -> Self {
        let client = legacy::Client::builder(TokioExecutor::new()).build_http();
        Self { client, addresses: addresses.split(',').map(str::to_owned).collect() }
    }

    async fn ask(
        &mut self,
        guard: &FencedGuard,
        method: Method,
        body: String,
    ) -> Result<String, Rejection> {
        self.addresses.rotate_left(1);
        let url = format!("http://{}{PATH}", self.addresses[0]);
        let request = Request::builder().method(method).uri(url).body(body)?;
        let answer = GrantLayer::new(guard).layer(self.client.clone()).call(request).await?;
        let (head, body) = answer.into_parts();
        let text = String::from_utf8(body.collect().await?.to_bytes().into())?;
        match head.status {
            StatusCode::OK => Ok(text),
            StatusCode::PRECONDITION_FAILED | StatusCode::FORBIDDEN => Err(Rejection::Refused),
            _ => Err(text.into()),
        }
    }
}

impl Client for ValueClient {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        self.ask(guard, Method::GET, String::new()).await
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        checked();
        self.ask(guard, Method::PUT, value).await.map(drop)
    }
}

/// Removes the state files in a folder.
pub fn lose_states(folder: &Path) -> Result<(), Failure> {
    Ok(states(folder)?.iter().try_for_each(fs::remove_file)?)
}

/// Keeps the first half of each state file in a folder.
pub fn cut_states_short(folder: &Path) -> Result<(), Failure> {
    for path in states(folder)? {
        let whole = fs::read(&path)?;
        fs::write(path, &whole[..whole.len() / 2])?;
    }
    Ok(())
}

fn states(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut paths: Vec<_> = fs::read_dir(folder)?.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension() == Some("fence".as_ref()));
    if paths.is_empty() { Err("there is no state file".into()) } else { Ok(paths) }
}
