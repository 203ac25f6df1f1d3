//! The store in a bucket, on the testbed's servers: cycles and fenced writes beside a bare conditional PUT.

mod waiting;

use std::{cell::RefCell, rc::Rc, time::Duration};

use cerrojo::{Instant, Locker, backend::bucket::Bucket, fence::object::FencedObject};
use cerrojo_testbed::{BucketServer, Cloud};
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Bytes, header::HeaderValue};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};

pub(super) use self::waiting::question as waiting;
use super::redis::length;
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    store,
};

const PATH: &str = "/jobs/bare";
const BARE: &str = "bare conditional PUT";
const CYCLE: &str = "acquire and release";
const FIRST_CYCLE: &str = "the same after another client";
const WRITE: &str = "fenced write";
const BEHIND_HEAD: &str = "fenced write behind a head";

struct Site {
    server: BucketServer,
    bare: Client<HttpConnector, Full<Bytes>>,
    /// With the signature of the bare client.
    headers: Vec<(String, String)>,
    /// The version of the object that the bare client writes.
    version: Option<HeaderValue>,
    calls: usize,
    lockers: Vec<Locker<Bucket>>,
    object: FencedObject,
}

pub(super) fn on_s3(args: &Args) -> Result<Question> {
    question(args, "bucket-cycles-s3", Cloud::S3)
}

pub(super) fn on_google(args: &Args) -> Result<Question> {
    question(args, "bucket-cycles-gs", Cloud::Google)
}

fn question(args: &Args, name: &'static str, cloud: Cloud) -> Result<Question> {
    let asks = "one operation after the other, on a server on this machine";
    let mut question = Question::new(args, name, asks)?.compared_with(BARE, 11);
    let (shared, length) = (Rc::new((RefCell::new(None), store::one_thread()?)), length(args, 300));
    for contestant in [BARE, CYCLE, FIRST_CYCLE, WRITE, BEHIND_HEAD] {
        let shared = Rc::clone(&shared);
        question.add(contestant, move || {
            let (slot, runtime) = &*shared;
            let mut site = slot.take().map_or_else(|| runtime.block_on(Site::start(cloud)), Ok)?;
            let measured = runtime.block_on(site.measure(contestant, length));
            slot.replace(Some(site));
            measured
        });
    }
    Ok(question)
}

async fn connect(url: &str) -> Result<Locker<Bucket>> {
    Ok(Locker::new(Bucket::builder(url).variables(Cloud::variables()).init().await?))
}

impl Site {
    async fn start(cloud: Cloud) -> Result<Self> {
        let server = BucketServer::start(cloud)?;
        let lockers = vec![connect(&server.url("app")).await?, connect(&server.url("app")).await?];
        let object = FencedObject::at_with(&server.url("inline"), Cloud::variables())?;
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        let bare = Client::builder(TokioExecutor::new()).build(tcp);
        Ok(Self { server, bare, headers: Vec::new(), version: None, calls: 0, lockers, object })
    }

    async fn measure(&mut self, contestant: &str, length: Duration) -> Result<Measurement> {
        let first = self.lockers.first().ok_or("no locker")?.clone();
        let guard = first.acquire("objects").await?;
        let (head, value) = (self.object.with_key("head")?.behind_head(), [b'x'; 64]);
        self.headers = self.server.authorized(cerrojo_testbed::Request::new("PUT", PATH)).headers;
        let (end, mut took) = (Instant::now() + length, Vec::new());
        while Instant::now() < end {
            self.calls += 1;
            let other = self.lockers.get(self.calls % 2).ok_or("no locker")?;
            let begun = Instant::now();
            match contestant {
                BARE => self.put().await?,
                CYCLE => first.acquire("job").await?.release().await?,
                FIRST_CYCLE => other.acquire("shared").await?.release().await?,
                WRITE => self.object.under(&guard).write(value).await?,
                _ => head.under(&guard).write(value).await?,
            }
            took.push(Instant::now().since(begun).as_secs_f64() * 1e6);
        }
        guard.release().await?;
        Ok(Measurement::default().figure("operation", "µs", took))
    }

    /// With a signature that was made beforehand.
    async fn put(&mut self) -> Result<()> {
        let (condition, version) = match self.server.cloud() {
            Cloud::Google => ("x-goog-if-generation-match", "x-goog-generation"),
            _ => ("if-match", "etag"),
        };
        let request = Request::put(format!("http://127.0.0.1:{}{PATH}", self.server.port()));
        let request =
            self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let request =
            self.version.iter().fold(request, |request, old| request.header(condition, old));
        let answer =
            self.bare.request(request.body(format!("{:0300}", self.calls).into())?).await?;
        self.version =
            Some(answer.headers().get(version).ok_or("the bare write was refused")?.clone());
        Ok(answer.into_body().collect().await.map(drop)?)
    }
}
