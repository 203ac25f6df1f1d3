//! A server as a backend.

use std::{convert::Infallible, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use serde::de::IgnoredAny;
use serde_json::json;

use super::{
    channel::Call,
    config,
    error::{HttpError, lacks_shares},
    lease::{self, HttpLease},
    link::{Failed, Link},
    wire::{self, Grant},
};
use crate::{
    Activity, Error, ErrorKind, FencingToken, LockName, NoToken, OwnerId, Result, Share, Token,
    Ttl, Wait,
    clock::{self, Instant},
    kit::error::StoreError,
    spi::{Acquired, Backend, Refusal, Request, other_total},
};

/// A store may round a short TTL up to this: it is the default minimum of ZooKeeper.
const ROUNDED_UP_SECS_MAX: u64 = 4;
/// The pause before a request is sent again. A cancellation may have overtaken its request, or reached another server.
const PAUSE: Duration = Duration::from_millis(50);

/// The locks of a `cerrojo serve`. `T` says whether they must be fenced. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Http<T: Token> {
    pub(super) link: Arc<Link>,
    /// What the server has said of its store.
    stand_back: Duration,
    token: PhantomData<T>,
}

impl Http<FencingToken> {
    /// Connects to the servers that the URL names, as in `https://host:port,host:port`.
    ///
    /// `http[s]://[:BEARER@]host[:port][,...][/path][?options]`. The options are `token_file`, `call_limit_ms`, and with TLS files
    /// in PEM form: `ca`, `cert` and `key`. docs/backends/http.md explains them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL, when the server denies access, and when its store is approximate;
    /// [`ErrorKind::Unavailable`] when no server answers.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        let message = "the lock server's store is approximate, and has no fencing tokens";
        Self::connect_any(url).await?.map_err(|_| Error::new(ErrorKind::Invalid, message))
    }

    /// With tokens if the server's store has them, otherwise without.
    pub(crate) async fn connect_any(url: &str) -> Result<Result<Self, Http<NoToken>>> {
        let config = config::parse(url).map_err(|why| HttpError::Config(why).plain())?;
        let (link, info) = Link::open(config).await?;
        let stand_back = Duration::from_millis(info.stand_back_ms);
        Ok(if info.fenced {
            Ok(Self::new(link, stand_back))
        } else {
            Err(Http::new(link, stand_back))
        })
    }
}

impl Http<NoToken> {
    /// As [`Http::connect`], also for errors and cancel safety, but the server may have any store.
    pub async fn connect_approximate(url: &str) -> Result<Self> {
        let any = Http::connect_any(url).await?;
        Ok(any.map_or_else(
            |approximate| approximate,
            |fenced| Self::new(fenced.link, fenced.stand_back),
        ))
    }
}

impl<T: Token> Http<T> {
    fn new(link: impl Into<Arc<Link>>, stand_back: Duration) -> Self {
        Self { link: link.into(), stand_back, token: PhantomData }
    }

    /// One request, which stays open while it waits. It is cancelled by a second request, and not by closing it: only its
    /// answer tells whether it was granted.
    async fn ask(&self, request: &Request) -> Option<Result<Grant, Failed>> {
        let (wait, limit) = (wait_left(request), self.link.config.call_limit);
        let whole_limit = wait.map(|wait| wait.saturating_add(limit));
        let mut answer = pin!(self.link.ask(|| acquire_call(request), whole_limit));
        tokio::select! {
            biased;
            answer = &mut answer => return Some(answer),
            () = request.cancelled(), if wait != Some(Duration::ZERO) => {}
        }
        tokio::select! {
            biased;
            answer = clock::within(limit, answer) => answer.ok(),
            never = Box::pin(self.cancel(request)) => match never {},
        }
    }

    async fn cancel(&self, request: &Request) -> Infallible {
        let body = lease::owned(request.name(), request.owner());
        loop {
            // The waiting request gets the answer that counts.
            drop(self.link.post::<IgnoredAny>("cancel", &body).await);
            clock::sleep(PAUSE).await;
        }
    }

    /// A request that lived longer than any check of a silent server was in the queue. Its end begins a new outage.
    async fn note_queued(&self, request: &Request, sent: Instant) {
        if Instant::now().since(sent) > self.link.config.call_limit * 3 {
            request.while_queued(std::future::ready(())).await;
        }
    }
}

fn wait_left(request: &Request) -> Option<Duration> {
    match request.wait() {
        Wait::No => Some(Duration::ZERO),
        Wait::Until(deadline) => Some(deadline.instant().remaining()),
        Wait::Forever => None,
    }
}

fn acquire_call(request: &Request) -> Call {
    let identity = request.identity();
    let mut body = json!({
        "name": request.name().as_str(),
        "owner": request.owner().to_hex(),
        "ttl": wire::duration(request.ttl().get()),
        "wait": wait_left(request).map(wire::duration),
        "host": identity.host,
        "pid": identity.pid,
        "label": identity.label,
    });
    // A server that does not know shares refuses this field, and still grants the plain lock.
    if let Some(fields) = body.as_object_mut().filter(|_| !request.share().is_exclusive()) {
        fields.insert("share".to_owned(), request.share().to_string().into());
    }
    Call::post("acquire", &body)
}

impl<T: Token> Backend for Http<T> {
    type Lease = HttpLease<T>;

    fn kind(&self) -> &'static str {
        "http"
    }

    /// Only the server knows its store. It refuses a request for what the store lacks.
    fn offers(&self, _: Share) -> Result<()> {
        Ok(())
    }

    async fn acquire(&self, request: &Request) -> Result<Acquired<HttpLease<T>>> {
        let name = request.name();
        loop {
            let sent = Instant::now();
            let failed = match self.ask(request).await {
                Some(Ok(grant)) if wire::share(grant.share) != request.share() => {
                    return Err(lacks_shares(name));
                }
                Some(Ok(grant)) => {
                    let lease = HttpLease::of(&self.link, (name, request.ttl()), &grant, sent);
                    return lease.map(Acquired::Granted);
                }
                Some(Err(failed)) => failed,
                None => {
                    let message = format!("the lock server did not end the wait for `{name}`");
                    return Err(Error::new(ErrorKind::Indeterminate, message));
                }
            };
            match failed.error {
                HttpError::Refused(problem) if problem.removed => {
                    return Ok(Acquired::Refused(Refusal::removed()));
                }
                HttpError::Refused(problem) if problem.error_kind() == ErrorKind::Contended => {
                    // The server's clock may be a little faster than ours.
                    if !request.is_waiting()
                        || request.while_queued(clock::sleep(PAUSE)).await.is_none()
                    {
                        let refusal = Refusal::by(problem.holder.map(Into::into));
                        return Ok(Acquired::Refused(
                            refusal.behind(problem.waiter.map(Into::into)),
                        ));
                    }
                }
                ref error => {
                    if let HttpError::Refused(problem) = error
                        && let Some(total) = problem.permits
                    {
                        return Err(other_total(name, request.share(), total));
                    }
                    if error.blames_server() {
                        self.note_queued(request, sent).await;
                    }
                    return Err(failed.into());
                }
            }
        }
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lease::release(&self.link, name, owner).await
    }

    async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<HttpLease<T>> {
        let limit = self.link.config.call_limit;
        let renewed = HttpLease::renewed(&self.link, (name, owner), ttl, limit).await?;
        // A reader's lease must not pass for an exclusive one.
        if !renewed.has_share() {
            return Err(lacks_shares(name));
        }
        Ok(renewed.at_most(Ttl::secs(ROUNDED_UP_SECS_MAX)?))
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        lease::downgrade(&self.link, name, owner).await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        lease::set_activity(&self.link, name, owner, activity).await
    }

    fn stand_back(&self, _: Ttl) -> Duration {
        self.stand_back
    }

    async fn anew(&self) -> Result<Option<Self>> {
        Ok(Some(Self::new(self.link.anew(), self.stand_back)))
    }
}
