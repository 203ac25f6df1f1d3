//! Opening the store: by a URL, or with further settings.

use std::time::Duration;

use super::{
    Format,
    backend::Redis,
    config::{Config, check, checked_space, parse},
    error::{CallError, RedisError},
};
use crate::{
    Result,
    net::{
        error::StoreError,
        url::{Login, Parsed, checked_limit, checked_password},
    },
};

impl Redis {
    /// Connects to the server that a URL names.
    ///
    /// * `redis://[user:password@]host[:port][/database]`, `rediss://...` with TLS;
    /// * `redis+unix:///path/to/socket`;
    /// * `redis+sentinel://[user:password@]host:port,host:port/MASTER[/database]`;
    /// * `redis+cluster://[user:password@]host:port,host:port`;
    ///
    /// each with options after a question mark, which [`Redis::builder`] has too: `prefix`, `format`, `overtake=yes`,
    /// `replicas`, `call_limit_ms`; with TLS `ca`, `cert`, `key`; for Sentinel `sentinel_user`, `sentinel_password`.
    /// Percent-encode the characters that are reserved in URLs.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a server that denies
    /// access, is not Redis, or is a replica. [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it cannot
    /// be reached now.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }
}

/// Opens a [`Redis`] store.
#[derive(Clone, Debug)]
pub struct Builder(Parsed<Config>);

impl Builder {
    pub(crate) fn new(url: &str) -> Self {
        Self(parse(url))
    }

    /// The format of keys and values.
    #[must_use]
    pub fn format(self, format: Format) -> Self {
        self.set(|config| config.format = format)
    }

    /// The prefix of all keys and channels, `cerrojo` by default: visible ASCII without braces, colon or space.
    #[must_use]
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self(
            self.0.and_then(|config| Ok(Config { space: checked_space(prefix.into())?, ..config })),
        )
    }

    /// The user and the password. Prefer this to a password in the URL, which may end up in logs.
    #[must_use]
    pub fn login(self, user: Option<&str>, password: &str) -> Self {
        let password = checked_password(password).map(str::to_owned);
        Self(self.0.and_then(|config| {
            let login = Some(Login { user: user.map(str::to_owned), password: password? });
            Ok(Config { login, ..config })
        }))
    }

    /// A request takes a free lock though others wait for it: faster, and unfair.
    #[must_use]
    pub fn overtake(self) -> Self {
        self.set(|config| config.overtakes = true)
    }

    /// A grant counts once that many replicas have acknowledged it, by WAIT. That makes a failover less likely to give two
    /// holders; it does not exclude it.
    #[must_use]
    pub fn replicas(self, replicas: usize) -> Self {
        self.set(|config| config.replicas = replicas)
    }

    /// How long a call may take before its outcome is unknown, 2 s by default; from 10 ms to 1 minute.
    #[must_use]
    pub fn call_limit(self, limit: Duration) -> Self {
        Self(self.0.and_then(|config| Ok(Config { call_limit: checked_limit(limit)?, ..config })))
    }

    fn set(self, change: impl FnOnce(&mut Config)) -> Self {
        Self(self.0.map(|mut config| {
            change(&mut config);
            config
        }))
    }

    /// Connects, and checks that the server is Redis and grants access.
    ///
    /// # Errors
    ///
    /// As [`Redis::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Redis> {
        let invalid = |why| RedisError::from(CallError::Config(why)).plain();
        Redis::open(self.0.and_then(check).map_err(invalid)?).await
    }
}
