//! Gets the answer to one call from any server.
//!
//! Behind a load balancer, each request may reach a server that is frozen. So a request that may be repeated is not given up when
//! it is late. It gets copies, and the first answer counts. A *stray* is a request that has had no answer, and may still act.
//!
//! Copies must not multiply the load of a server that is only slow. So a request is not late before twice the delay of the
//! slowest recent answer, and only `COPYING_MAX` calls send copies at a time.
//!
//! An acquire is *put off* when a server says that its store has not answered. Copies then follow within `PUT_OFF_GAP_MAX`,
//! whatever the recent delays, which costs a locker up to about 170 requests a second. With more than about ten servers, or more
//! than `COPYING_MAX` such calls, a grant that takes over 3 s can still go unheard. Copies at a frozen server stay open until
//! the call ends: about 160 with `call_limit_ms=30000`.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    channel::{Call, Channel, Servers, Version},
    config::Config,
    error::{Failed, HttpError},
    wire::{Info, NotYet},
};
use crate::{
    Error, ErrorKind, Result,
    clock::{self, Instant},
    net::error::StoreError,
    runtime::{mutex::Mutex, rng},
};

/// No request is late before this.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
/// The longest gap between copies once a server has no answer from its store. Only an open request hears that answer, so a copy
/// must soon come back to the same server.
const PUT_OFF_GAP_MAX: Duration = Duration::from_millis(250);
/// How many calls send copies at a time. A server that answers none of them is more likely overloaded than frozen, and copies of all
/// calls would keep it so.
const COPYING_MAX: usize = 32;
/// How often a call is tried while servers say that they cannot serve. A balancer may choose the same one several times.
const TRIES_MAX: usize = 10;
/// The pause before each try, once every server has had one.
const PAUSE: Duration = Duration::from_millis(25);
/// For how long a server that has no short requests is not asked for them.
const OLDER_FOR: Duration = Duration::from_secs(60);
const NEVER: Instant = Instant::from_nanos(u64::MAX);

pub(super) struct Link {
    pub(super) config: Config,
    pub(super) servers: Servers,
    copying: Semaphore,
    is_older_until: Mutex<Instant>,
}

/// How a call is made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The time that the server may take after the answer is due. `None`: no limit.
    pub(super) limit: Option<Duration>,
    /// For so much longer, the limit counts from the latest answer to any call. A busy server would do the work of a call that
    /// is given up and repeated twice, and get busier.
    pub(super) extension: Duration,
    pub(super) repeat: Repeat,
}

/// What a second request of a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// A second request may do harm. So it is sent only if the first certainly did nothing.
    Harmful,
    /// A second request gets the same answer as the first.
    Same,
    /// A second request is refused if the first has succeeded. So a refusal waits for the answers to all others.
    Refused,
}

/// Which request of a call is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Another,
}

pub(super) struct Answered<T> {
    pub(super) value: T,
    /// When the request was sent that got this answer.
    pub(super) sent: Instant,
    /// Whether another request of this call may have taken effect, or may still do so.
    pub(super) has_strays: bool,
}

/// One request of a call.
#[derive(Clone)]
struct Sent {
    channel: Arc<Channel>,
    at: Instant,
    due: Instant,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("servers", &self.config.servers).finish_non_exhaustive()
    }
}

impl Plan {
    pub(super) fn new(limit: Option<Duration>, repeat: Repeat) -> Self {
        Self { limit, extension: Duration::ZERO, repeat }
    }

    pub(super) fn repeating(limit: Duration) -> Self {
        Self::new(Some(limit), Repeat::Same)
    }

    fn may_repeat(self) -> bool {
        self.repeat != Repeat::Harmful
    }
}

impl Link {
    fn new(config: Config, servers: Servers) -> Self {
        let copying = Semaphore::new(COPYING_MAX);
        Self { config, servers, copying, is_older_until: Mutex::new(Instant::now()) }
    }

    /// Finds a server that answers, and the version of HTTP that reaches it.
    pub(super) async fn open(config: Config) -> Result<(Self, Info)> {
        let link = Self::new(config.clone(), Servers::new(Version::Http2));
        let failed = match link.greet().await {
            Ok(info) => return Ok((link, info)),
            Err(failed) => failed,
        };
        let may_lack_http2 =
            matches!(failed.error, HttpError::Broken(_) | HttpError::Tls(_) | HttpError::Dial(_));
        let link = Self::new(config, Servers::new(Version::Http1));
        let info = if may_lack_http2 { link.greet().await } else { Err(failed) };
        Ok((link, info.map_err(|failed| failed.error.at_first(&failed.server))?))
    }

    async fn greet(&self) -> Result<Info, Failed> {
        let plan = Plan::repeating(self.config.call_limit);
        let info: Info = self.ask(|_| Call::get("info"), plan).await?.value;
        if info.answer_within_ms_max.is_none() {
            self.note_older();
        }
        Ok(info)
    }

    /// A link to these servers that has no connection yet.
    pub(super) fn anew(&self) -> Self {
        Self::new(self.config.clone(), self.servers.anew())
    }

    /// Records a server without `answer_within` and `version`. It may be upgraded, and a balancer may have newer ones.
    pub(super) fn note_older(&self) {
        *self.is_older_until.lock() = Instant::now() + OLDER_FOR;
    }

    pub(super) fn is_current(&self) -> bool {
        Instant::now() >= *self.is_older_until.lock()
    }

    /// A call that changes nothing, so its outcome is never unknown.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let answer = self.ask(|_| Call::get(path), Plan::repeating(self.config.call_limit)).await;
        answer.map(|answered| answered.value).map_err(|Failed { error, server, .. }| {
            match error.kind() {
                ErrorKind::Indeterminate => {
                    Error::new(ErrorKind::Unavailable, error.message(&server))
                }
                _ => error.at(&server),
            }
        })
    }

    /// A call that does no harm if it arrives twice.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, Failed> {
        let plan = Plan::repeating(self.config.call_limit);
        Ok(self.ask(|_| Call::post(path, body), plan).await?.value)
    }

    /// A call whose second answer would hide what the first has done.
    pub(super) async fn post_once<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, Failed> {
        let plan = Plan::new(Some(self.config.call_limit), Repeat::Harmful);
        Ok(self.ask(|_| Call::post(path, body), plan).await?.value)
    }

    /// Makes one call, with retries and copies as `plan` allows. A retry reads the files of the credentials anew.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        call: impl Fn(Attempt) -> Call,
        plan: Plan,
    ) -> Result<Answered<T>, Failed> {
        let first = call(Attempt::First);
        let mut asking = Asking::new(self, plan, &first)?;
        let mut open = FuturesUnordered::new();
        open.push(exchange(asking.last.clone(), first));
        loop {
            let answer = clock::until(asking.wake_at(), async {
                match open.next().await {
                    Some(answer) => answer,
                    None => std::future::pending().await,
                }
            });
            let answer = answer.await;
            if let Ok((_, Ok(_) | Err(HttpError::PutOff))) = answer {
                self.servers.note_heard();
            }
            match answer {
                Ok((sent, Ok(value))) => return Ok(asking.answered(&sent, value, open.len())),
                Ok((_, Err(HttpError::PutOff))) => asking.put_off(open.len()),
                Ok((sent, Err(error)))
                    if plan.repeat == Repeat::Refused && !error.blames_server() =>
                {
                    let refusal = Failed::at(&sent.channel.server, error);
                    return Box::pin(asking.hear_out(open, refusal)).await;
                }
                Ok((sent, Err(error))) => asking.failed(&sent, error, open.len())?,
                Err(clock::Elapsed) => {
                    if asking.is_time_for_another()? {
                        let another = call(Attempt::Another);
                        open.push(exchange(asking.send(&another)?, another));
                    }
                }
            }
        }
    }
}

/// The requests of one call so far.
struct Asking<'a> {
    link: &'a Link,
    plan: Plan,
    start: Instant,
    /// The end of the time limit, without an extension.
    first_end: Instant,
    last: Sent,
    /// The permit to send copies. It is taken for the first copy of a late request.
    copying: Option<SemaphorePermit<'a>>,
    /// An instant, and the time from it to the next copy. At even gaps, a round-robin balancer could send all copies to one
    /// server.
    gap: (Instant, Duration),
    failures: usize,
    retry_at: Option<Instant>,
    /// Whether a request has failed with an unknown outcome.
    may_have_acted: bool,
    /// Whether a server has said that it has no answer from its store yet.
    is_put_off: bool,
}

impl<'a> Asking<'a> {
    fn new(link: &'a Link, plan: Plan, first: &Call) -> Result<Self, Failed> {
        let last = Sent::now(link, first)?;
        let (start, first_end) = (last.at, plan.limit.map_or(NEVER, |limit| last.due + limit));
        let gap = (last.due, (plan.limit.unwrap_or_default() / 4).max(PATIENCE_MIN));
        let (copying, failures, retry_at, may_have_acted, is_put_off) = Default::default();
        Ok(Self {
            link,
            plan,
            start,
            first_end,
            last,
            copying,
            gap,
            failures,
            retry_at,
            may_have_acted,
            is_put_off,
        })
    }

    fn send(&mut self, call: &Call) -> Result<Sent, Failed> {
        let has_strays = self.may_have_acted || self.copying.is_some();
        self.last = Sent::now(self.link, call).map_err(|failed| failed.with_strays(has_strays))?;
        Ok(self.last.clone())
    }

    fn end(&self) -> Instant {
        let Some(limit) = self.plan.limit else { return NEVER };
        let latest = self.first_end + self.plan.extension;
        (self.link.servers.heard_at() + limit).clamp(self.first_end, latest)
    }

    fn wake_at(&self) -> Instant {
        self.retry_at.unwrap_or_else(|| self.copy_at()).min(self.end())
    }

    /// When the next copy is due. The first goes out after a quarter of the time limit, and each further one after a sixteenth at
    /// most. Copies end with the time limit, which a waiter extends by up to 30 s while answers come.
    fn copy_at(&self) -> Instant {
        if self.plan.limit.is_none() || !self.plan.may_repeat() {
            return NEVER;
        }
        let (since, gap) = self.gap;
        match self.is_put_off {
            true => since + gap.min(PUT_OFF_GAP_MAX),
            false => since + gap.max(self.link.servers.usual_delay()),
        }
    }

    /// Whether a retry or a copy is due. Fails when the time limit has passed.
    fn is_time_for_another(&mut self) -> Result<bool, Failed> {
        let now = Instant::now();
        if now >= self.end() {
            self.link.servers.give_up(&self.last.channel);
            // The next call's copies do not wait for a slow answer of long ago.
            self.link.servers.note_delay(Duration::ZERO);
            let silent = match self.is_put_off {
                true => HttpError::PutOff,
                false => HttpError::Silent(self.end().since(self.start)),
            };
            return Err(Failed::at(&self.last.channel.server, silent));
        }
        if self.retry_at.take().is_some() {
            return Ok(true);
        }
        // Other answers may have shown meanwhile that the server is only slow.
        if now < self.copy_at() {
            return Ok(false);
        }
        let longest = (self.plan.limit.unwrap_or_default() / 16).max(PATIENCE_MIN);
        let longest = if self.is_put_off { longest.min(PUT_OFF_GAP_MAX) } else { longest };
        self.gap = (now, rng::jitter(longest));
        self.copying = self.copying.take().or_else(|| self.link.copying.try_acquire().ok());
        if self.copying.is_some() {
            self.link.servers.give_up(&self.last.channel);
        }
        Ok(self.copying.is_some())
    }

    /// `open`: how many other requests have no answer yet.
    fn answered<T>(&self, sent: &Sent, value: T, open: usize) -> Answered<T> {
        let servers = &self.link.servers;
        servers.note_delay(Instant::now().since(sent.due));
        if self.copying.is_some() {
            servers.prefer(&sent.channel);
            if sent.at > self.start && !self.is_put_off {
                servers.note_silence();
            }
        }
        let has_strays = self.may_have_acted || open > 0;
        Answered { value, sent: sent.at, has_strays }
    }

    /// The success of a request that is still open, or else the refusal.
    async fn hear_out<T>(
        mut self,
        mut open: FuturesUnordered<impl Future<Output = (Sent, Result<T, HttpError>)>>,
        refusal: Failed,
    ) -> Result<Answered<T>, Failed> {
        while let Ok(Some((sent, answer))) = clock::until(self.end(), open.next()).await {
            match answer {
                Ok(value) => return Ok(self.answered(&sent, value, open.len())),
                Err(error) => self.may_have_acted |= error.kind() == ErrorKind::Indeterminate,
            }
        }
        Err(refusal.with_strays(self.may_have_acted || !open.is_empty()))
    }

    /// The store may be only slow, so one request stays open to hear its answer. The copies look for a better server.
    fn put_off(&mut self, open: usize) {
        if open == 0 {
            self.retry_at = Some(Instant::now() + rng::jitter(PAUSE));
        }
        (self.is_put_off, self.may_have_acted) = (true, true);
    }

    /// Plans the retry of a failed request, at the next server. Each server is tried once, and the first one twice, without a
    /// pause. While servers say that they cannot serve, further tries follow after up to `PAUSE`, `TRIES_MAX` in all. A break or
    /// prune is retried only if it did nothing. An error ends the call.
    fn failed(&mut self, sent: &Sent, error: HttpError, open: usize) -> Result<(), Failed> {
        let (servers, named) = (&self.link.servers, self.link.config.servers.len());
        let has_strays = self.may_have_acted || open > 0;
        if !error.blames_server() {
            servers.note_delay(Instant::now().since(sent.due));
            return Err(Failed::at(&sent.channel.server, error).with_strays(has_strays));
        }
        servers.give_up(&sent.channel);
        let is_unknown = error.kind() == ErrorKind::Indeterminate;
        (self.failures, self.may_have_acted) =
            (self.failures + 1, self.may_have_acted || is_unknown);
        let has_tries =
            self.failures <= named || error.may_be_one_of_several() && self.failures < TRIES_MAX;
        let pause = if self.failures <= named { Duration::ZERO } else { rng::jitter(PAUSE) };
        let retry_at = Instant::now() + pause;
        if has_tries && retry_at < self.end() && (self.plan.may_repeat() || !is_unknown) {
            self.retry_at = Some(retry_at);
        } else if open == 0 {
            return Err(Failed::at(&sent.channel.server, error).with_strays(has_strays));
        }
        Ok(())
    }
}

impl Sent {
    fn now(link: &Link, call: &Call) -> Result<Self, Failed> {
        let (channel, at) = (link.servers.channel(&link.config)?, Instant::now());
        Ok(Self { channel, at, due: at + call.due_in })
    }
}

async fn exchange<T: DeserializeOwned>(sent: Sent, call: Call) -> (Sent, Result<T, HttpError>) {
    let answer = sent.channel.send(&call).await.and_then(|(status, body)| {
        let foreign = |_| HttpError::Foreign(status);
        let is_put_off = || serde_json::from_slice(&body).is_ok_and(|it: NotYet| !it.queued);
        match status.is_success() {
            true if status == StatusCode::ACCEPTED && is_put_off() => Err(HttpError::PutOff),
            true => serde_json::from_slice(&body).map_err(foreign),
            false => Err(serde_json::from_slice(&body).map_or_else(foreign, HttpError::Refused)),
        }
    });
    (sent, answer)
}
