//! Opening the store: by a URL, or with further settings.

use std::time::Duration;

use super::{
    backend::Etcd,
    config::{Config, parse},
    error::{CallError, EtcdError},
    keys::KeySpace,
};
use crate::{
    Result,
    net::{
        error::StoreError,
        url::{Login, Parsed, checked_limit, checked_password},
    },
    sessions::Sharing,
};

impl Etcd {
    /// Connects to the cluster that the URL names, as in `etcd://host:port,host:port,host:port`.
    ///
    /// `etcd://[user:password@]host[:port][,...][/prefix][?options]`, and `etcds:` for TLS. The options are those of [`Builder`], and with TLS files in
    /// PEM form: `ca`, `cert` and `key`. docs/backends/etcd.md has all of them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a wrong URL, and when the cluster denies access;
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when no member with a leader can be reached.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings that do not belong in a URL, such as a password. Does no I/O.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }
}

/// Opens an [`Etcd`] store.
#[derive(Clone, Debug)]
pub struct Builder(Parsed<Config>);

impl Builder {
    pub(super) fn new(url: &str) -> Self {
        Self(parse(url))
    }

    /// The prefix of all keys, `cerrojo/` by default. It is used as given, and should usually end with a slash. With an
    /// empty prefix, or another program's, locks are shared with `etcdctl lock` and other users of etcd's recipe.
    #[must_use]
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self(
            self.0.and_then(|config| Ok(Config { space: KeySpace::new(prefix.into())?, ..config })),
        )
    }

    /// The user and the password. Prefer this to a password in the URL, which may end up in logs.
    #[must_use]
    pub fn login(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        let login = Login { user: Some(user.into()), password: password.into() };
        Self(self.0.and_then(|config| {
            checked_password(&login.password)?;
            Ok(Config { login: Some(login), ..config })
        }))
    }

    /// Which locks share a session: those with the same TTL, by default.
    #[must_use]
    pub fn sharing(self, sharing: Sharing) -> Self {
        Self(self.0.map(|config| Config { sharing, ..config }))
    }

    /// How long a member of the cluster may leave calls unanswered before another one is asked, 1 s by default; from 10
    /// ms to 1 minute. A call times out after twice this limit, or four times including its wait behind other calls.
    /// Its outcome is then unknown.
    #[must_use]
    pub fn call_limit(self, limit: Duration) -> Self {
        Self(self.0.and_then(|config| Ok(Config { call_limit: checked_limit(limit)?, ..config })))
    }

    /// Connects, and checks that the server is etcd and grants access.
    ///
    /// # Errors
    ///
    /// As [`Etcd::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Etcd> {
        Etcd::open(self.0.map_err(|why| EtcdError::from(CallError::Config(why)).plain())?).await
    }
}
