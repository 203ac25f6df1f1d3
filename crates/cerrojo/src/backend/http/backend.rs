//! A server as a backend.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use super::{
    config,
    error::{HttpError, lacks_shares},
    lease::{self, HttpLease},
    link::Link,
    releasing, waiting,
};
use crate::{
    Activity, Error, ErrorKind, FencingToken, LockName, NoToken, OwnerId, Result, Share, Token,
    Ttl,
    net::error::StoreError,
    spi::{Acquired, Backend, Request},
};

/// A store may round a short TTL up to this: it is the default minimum of ZooKeeper.
const ROUNDED_UP_SECS_MAX: u64 = 4;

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
        waiting::acquire(&self.link, request).await
    }

    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        releasing::give_back(&self.link, name, owner).await
    }

    async fn release_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        releasing::release_once(&self.link, (name, owner), Some(version)).await
    }

    async fn release(&self, name: &LockName, owner: OwnerId) -> Result<()> {
        // No lease has version 0, so the first request only reads the real one.
        releasing::release(&self.link, (name, owner), &mut Some(0)).await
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
