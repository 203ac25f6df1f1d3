//! Opening the store: by a URL, or with further settings.

use std::time::Duration;

use super::{
    backend::ZooKeeper,
    config::{Config, acl, checked_login, checked_root, parse},
    error::{CallError, ZkError},
    format::Format,
};
use crate::{
    Result,
    net::{
        error::StoreError,
        url::{self, Parsed, checked_limit},
    },
    sessions::Sharing,
};

impl ZooKeeper {
    /// Connects to the servers that a URL names.
    ///
    /// `zookeeper://[user:password@]host[:port][,host[:port]...][/path/of/the/locks]`, or `zookeepers://...` with TLS,
    /// each with options after a question mark, which [`ZooKeeper::builder`] has too: `format`, `acl`,
    /// `sessions=per-lock`, `call_limit_ms`; with TLS `ca`, `cert`, `key`. Percent-encode the characters that are
    /// reserved in URLs.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a user without the needed
    /// permissions, or a process that was forked after its parent had connected.
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when no server can be reached now, or there is no majority
    /// of them.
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

/// Opens a [`ZooKeeper`] store.
#[derive(Clone, Debug)]
pub struct Builder(Parsed<Config>);

impl Builder {
    pub(super) fn new(url: &str) -> Self {
        Self(parse(url))
    }

    /// The user and the password. Prefer this to a password in the URL, which may end up in logs.
    #[must_use]
    pub fn login(self, user: &str, password: &str) -> Self {
        self.try_set(|config| {
            let password = url::checked_password(password)?;
            let login = Some(checked_login(&format!("{user}:{password}"))?);
            Ok(Config { login, ..config })
        })
    }

    /// The parent node of the locks, `/cerrojo` by default. It is created if needed.
    #[must_use]
    pub fn root(self, root: &str) -> Self {
        self.try_set(|config| Ok(Config { root: checked_root(root)?, ..config }))
    }

    /// Which other libraries share the locks.
    #[must_use]
    pub fn format(self, format: Format) -> Self {
        self.try_set(|config| Ok(Config { format, ..config }))
    }

    /// The ACL of new nodes, as for `setAcl` in `zkCli.sh`: `scheme:id:cdrwa`, separated by commas. By default only the
    /// same login has access; without a login everybody has.
    #[must_use]
    pub fn acl(self, text: &str) -> Self {
        self.try_set(|config| Ok(Config { acl: Some(acl(text)?), ..config }))
    }

    /// Which locks share a session, and with it a connection.
    #[must_use]
    pub fn sharing(self, sharing: Sharing) -> Self {
        self.try_set(|config| Ok(Config { sharing, ..config }))
    }

    /// How long a call may take before its outcome is unknown, 2 s by default; from 10 ms to 1 minute.
    #[must_use]
    pub fn call_limit(self, limit: Duration) -> Self {
        self.try_set(|config| Ok(Config { call_limit: checked_limit(limit)?, ..config }))
    }

    fn try_set(self, change: impl FnOnce(Config) -> Parsed<Config>) -> Self {
        Self(self.0.and_then(change))
    }

    /// Connects, and creates the root node if needed.
    ///
    /// # Errors
    ///
    /// As [`ZooKeeper::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<ZooKeeper> {
        ZooKeeper::open(self.0.map_err(|why| ZkError::from(CallError::Config(why)).plain())?).await
    }
}
