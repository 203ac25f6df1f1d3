//! The store in a bucket, on the testbed's servers.
//!
//! Cycles and fenced writes are compared with a bare conditional PUT. The requests of holding and waiting, and the time of a
//! hand-off, are measured with one holder and one waiter for each name.

use std::{cell::RefCell, rc::Rc, time::Duration};

use cerrojo::{Instant, Locker, backend::bucket::Bucket, clock, fence::object::FencedObject};
use cerrojo_testbed::{BucketServer, Cloud, Relay};
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Bytes, header::HeaderValue};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::task::JoinSet;

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length},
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

const NAMES: u32 = 1_000;

pub(super) fn waiting(args: &Args) -> Result<Question> {
    let asks = "1,000 names with a TTL of 30 s, on the testbed's server for Google";
    let mut question = Question::new(args, "bucket-waiting", asks)?;
    for (name, options, wait_ms) in [
        ("held for 1 to 2 s", "", 1_000),
        ("held for 60 s", "", 60_000),
        ("60 s, poll_ms=1000", "&poll_ms=1000", 60_000),
    ] {
        let wait = length(args, wait_ms);
        question.add(name, move || store::two_workers()?.block_on(measure_waiting(options, wait)));
    }
    Ok(question)
}

async fn measure_waiting(options: &str, wait: Duration) -> Result<Measurement> {
    let server = BucketServer::start(Cloud::Google)?;
    let relay = Relay::start(server.port())?;
    let url = Cloud::Google.url(relay.port(), "app") + options;
    let (holder, waiter, mut pairs) = (connect(&url).await?, connect(&url).await?, JoinSet::new());
    for number in 0..NAMES {
        let (guard, waiter) = (holder.acquire(number.to_string()).await?, waiter.clone());
        let entered = async move {
            waiter.acquire(number.to_string()).await.map(|next| (Instant::now(), next))
        };
        let released = async move {
            clock::sleep(wait + Duration::from_secs(1) * number / NAMES).await;
            let released = Instant::now();
            guard.release().await.map(|()| released)
        };
        pairs.spawn(async { tokio::try_join!(released, entered) });
    }
    let mut measurement = Measurement::default();
    if wait > Duration::from_secs(40) {
        // Three renewals of each lock, once the pauses have their full length. The renewal at 10 s is left out: only that one
        // is refused, because the waiter has joined.
        clock::sleep(Duration::from_secs(13)).await;
        drop(relay.take_requests());
        clock::sleep(Duration::from_secs(30)).await;
        let requests = relay.take_requests();
        for (figure, method) in [("an hour of holding", "PUT"), ("an hour of waiting", "GET")] {
            let count = requests.iter().filter(|request| request.method == method).count();
            measurement =
                measurement.figure(figure, method, vec![count as f64 * 120.0 / f64::from(NAMES)]);
        }
    }
    let mut waits = Vec::new();
    for pair in pairs.join_all().await {
        let (released, (entered, next)) = pair?;
        waits.push(entered.since(released).as_secs_f64() * 1e3);
        next.release().await?;
    }
    Ok(measurement.figure("release to next holder", "ms", waits))
}
