//! An HTTP service behind the layer, with each state, and behind the proxy.

use std::{collections::BTreeMap, path::PathBuf, process::Command, time::Duration};

use axum::{Router, routing::put};
use cerrojo::fence::{
    PresentedGrant,
    http::{FenceLayer, FolderTurns, RedisTurns, TableTurns, headers},
    postgres::FenceTable,
};
use cerrojo_testbed::{PostgresServer, Process, RedisServer};
use http_body_util::BodyExt;
use hyper::{Request, StatusCode};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::{net::TcpListener, task::spawn_blocking};
use tokio_postgres::NoTls;

use super::{
    BARE, Pending, Place, Site, VALUE,
    files::replace,
    grant, question,
    servers::{connect, syncing},
};
use crate::{Result, args::Args, harness::Question};

const FOLDER: &str = "layer, folder";
const REDIS: &str = "layer, Redis that syncs";
const POSTGRES: &str = "layer, PostgreSQL";
const PROXY: &str = "proxy";
const FENCED: [&str; 4] = [FOLDER, REDIS, POSTGRES, PROXY];

struct Services {
    client: Client<HttpConnector, String>,
    urls: BTreeMap<&'static str, String>,
    grant: PresentedGrant,
    _running: (Process, RedisServer, PostgresServer),
}

pub(in super::super) fn empty_service(args: &Args) -> Result<Question> {
    let about = ("fence-http-empty", "PUT to a service that does nothing");
    question(args, about, &FENCED, |place| {
        Box::pin(open(place, Router::new().route("/", put(async |_: String| ()))))
    })
}

pub(in super::super) fn syncing_service(args: &Args) -> Result<Question> {
    let about = ("fence-http-synced", "PUT to a service that replaces a file durably");
    question(args, about, &FENCED, |place| {
        let file = place.folder.join("value");
        Box::pin(open(place, Router::new().route("/", put(move |_: String| save(file)))))
    })
}

async fn save(file: PathBuf) -> StatusCode {
    match spawn_blocking(move || replace(&file)).await {
        Ok(Ok(())) => StatusCode::OK,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn open(place: Place, service: Router) -> Result<Box<dyn Site>> {
    let (redis, postgres) = (syncing().start()?, PostgresServer::start()?);
    let table =
        TableTurns::new(FenceTable::default(), postgres.url("postgres", "app").parse()?, NoTls);
    table.init(&[]).await?;
    let layers = [
        (FOLDER, FenceLayer::new(FolderTurns::open(place.folder.join("layer")).await?)),
        (REDIS, FenceLayer::new(RedisTurns::new(connect(&redis).await?, "bench"))),
        (POSTGRES, FenceLayer::new(table)),
    ];
    let bare = serve(service.clone()).await?;
    let (proxy, proxied) = start_proxy(&place, &bare)?;
    let mut urls = BTreeMap::from([(BARE, bare), (PROXY, proxied)]);
    for (name, layer) in layers {
        urls.insert(name, serve(service.clone().layer(layer)).await?);
    }
    let client = Client::builder(TokioExecutor::new()).build_http();
    Ok(Box::new(Services { client, urls, grant: grant()?, _running: (proxy, redis, postgres) }))
}

async fn serve(service: Router) -> Result<String> {
    let socket = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", socket.local_addr()?);
    tokio::spawn(axum::serve(socket, service).into_future());
    Ok(url)
}

/// Without a line of log for each request, as the layer has none.
fn start_proxy(place: &Place, to: &str) -> Result<(Process, String)> {
    let mut command =
        Command::new(place.program.as_ref().ok_or("name the program with --cerrojo")?);
    command.args(["fence", "proxy", "--listen", "127.0.0.1:0", "--to", to, "--state"]);
    let proxy = Process::spawn(command.arg(place.folder.join("proxy")).env("CERROJO_LOG", "warn"))?;
    let line = proxy.line(Duration::from_secs(60))?;
    let url =
        line.split(' ').find(|word| word.starts_with("http://")).ok_or("the proxy names no URL")?;
    Ok((proxy, url.to_owned()))
}

impl Site for Services {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let mut request = Request::put(self.urls.get(contestant).ok_or(contestant)?)
                .body(VALUE.to_owned())?;
            *request.headers_mut() = headers(self.grant);
            let (head, body) = self.client.request(request).await?.into_parts();
            let body = body.collect().await?.to_bytes();
            if head.status.is_success() {
                Ok(())
            } else {
                Err(String::from_utf8_lossy(&body).into())
            }
        })
    }
}
