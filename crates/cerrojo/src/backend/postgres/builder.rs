//! Opening the store: by a URL, or with further settings.

use std::{collections::BTreeSet, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use super::{
    backend::Postgres,
    config::{Config, Listen, conninfo, password::Password},
    error::{CallError, PgError},
    schema,
};
use crate::{
    Error, Result,
    net::{
        error::StoreError,
        url::{checked_limit, checked_password},
    },
    values::sql::quoted_role,
};

impl Postgres {
    /// Connects to the store that a URL names.
    ///
    /// `postgres://[user[:password]@][host[:port]][/database][?option=value&...]`, or keywords and values
    /// (`host=db user=app dbname=app`), as libpq reads them. With several hosts, the one that accepts writes is used.
    /// Besides the driver's options there are `sslmode` with the meanings of libpq, `sslrootcert`, `sslcert`, `sslkey`,
    /// `passfile`, and those of [`Postgres::builder`]: `schema`, `table`, `listen` (`yes`, `no` or `host:port`),
    /// `call_limit_ms`.
    ///
    /// The tables must exist: [`Builder::init`] creates them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a server that denies
    /// access, a database without the tables or with newer ones.
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when it cannot be reached now, has no connection left,
    /// or is a standby, as during a failover.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL, and to make the tables.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }
}

/// Settings of a [`Postgres`] store, before it connects.
#[derive(Clone, Debug)]
pub struct Builder {
    config: std::result::Result<Config, String>,
    roles: BTreeSet<String>,
}

impl Builder {
    pub(super) fn new(url: &str) -> Self {
        Self { config: conninfo::parse(url), roles: BTreeSet::new() }
    }

    /// The schema of the tables, `cerrojo` by default: 1 to 40 characters of a-z, 0-9 and _.
    #[must_use]
    pub fn schema(self, schema: impl Into<String>) -> Self {
        self.try_set(|config| {
            let names = config.names.with_schema(schema.into())?;
            Ok(Config { names, ..config })
        })
    }

    /// The name of the lock table and the prefix of the other tables, `lock` by default: 1 to 40 characters of a-z, 0-9
    /// and _.
    #[must_use]
    pub fn table(self, table: impl Into<String>) -> Self {
        self.try_set(|config| {
            let names = config.names.with_table(table.into())?;
            Ok(Config { names, ..config })
        })
    }

    /// The password. Prefer this to a password in the URL, which may end up in logs.
    #[must_use]
    pub fn password(self, password: &str) -> Self {
        self.try_set(|mut config| {
            config.server.password(checked_password(password)?);
            config.password = Password::Settled;
            Ok(config)
        })
    }

    /// A function that gives the password for each new connection: for rotating passwords and expiring tokens.
    ///
    /// `source` must return at once, as from memory or a small file. Refresh a password from the network in a task of
    /// your own.
    ///
    /// ```no_run
    /// # use cerrojo::backend::postgres::Postgres;
    /// # async fn connect() -> cerrojo::Result<Postgres> {
    /// let password = || std::fs::read_to_string("/run/secrets/db").map(|text| text.trim_end().to_owned());
    /// Postgres::builder("postgres://app@db/app").password_from(password).connect().await
    /// # }
    /// ```
    #[must_use]
    pub fn password_from<E>(
        self,
        source: impl Fn() -> std::result::Result<String, E> + Send + Sync + 'static,
    ) -> Self
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let source = move || source().map_err(Into::into);
        let password = Password::From(Arc::new(AssertUnwindSafe(Box::new(source))));
        self.try_set(|config| Ok(Config { password, ..config }))
    }

    /// How waiters learn that they have been made the owner.
    #[must_use]
    pub fn listen(self, listen: Listen) -> Self {
        self.try_set(|config| Ok(Config { listen, ..config }))
    }

    /// How long a call may take before its outcome is unknown, 2 s by default; from 10 ms to 1 minute.
    #[must_use]
    pub fn call_limit(self, limit: Duration) -> Self {
        self.try_set(|config| Ok(Config { call_limit: checked_limit(limit)?, ..config }))
    }

    /// [`Builder::init`] lets this role use the locks, with the least privileges needed. `public` is every role of the
    /// server.
    #[must_use]
    pub fn grant_to(mut self, role: impl Into<String>) -> Self {
        self.roles.insert(role.into());
        self
    }

    fn try_set(self, change: impl FnOnce(Config) -> std::result::Result<Config, String>) -> Self {
        Self { config: self.config.and_then(change), ..self }
    }

    /// Connects, and checks that the database has a lock store and grants access.
    ///
    /// # Errors
    ///
    /// As [`Postgres::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Postgres> {
        Postgres::open(self.config.map_err(wrong)?).await
    }

    /// Creates the tables and functions, or brings them up to date, in one transaction. It is safe to repeat, also from
    /// many processes at once.
    ///
    /// The role needs CREATE on the database, or on the schema where that exists; it owns the store from then on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) without the rights, on a standby, and where the store is of a
    /// newer version; else as [`Postgres::connect`]. A failure leaves no partial change.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it takes effect wholly or not at all.
    pub async fn init(self) -> Result<()> {
        let roles: Result<Vec<_>> = self.roles.iter().map(|role| quoted_role(role)).collect();
        let config = self.config.map_err(wrong)?;
        if config.names.shown().starts_with("public.") {
            tell!(
                warn,
                "the lock tables are created in the schema `public`; remove the option \
                 `schema` to give them their own schema"
            );
        }
        super::init::init(&config, &roles?).await
    }

    /// The SQL that [`Builder::init`] would run, to review and apply by hand.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for wrong settings.
    pub fn init_sql(self) -> Result<String> {
        let roles: Result<Vec<_>> = self.roles.iter().map(|role| quoted_role(role)).collect();
        let config = self.config.map_err(wrong)?;
        Ok(schema::transaction(&config.names, &roles?))
    }
}

fn wrong(why: String) -> Error {
    PgError::from(CallError::Config(why)).plain()
}
