//! Opens the store that a URL names, or makes its table.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    backend::MySql,
    config::{Config, TABLE},
    poller::PAUSE_MAX,
    pool::Pool,
    table::Table,
};
use crate::{
    Error, ErrorKind, Result,
    cas::{Engine, Settings},
    net::{
        mysql::{NO_RIGHT, quoted, set_up_sql},
        request::{Cause, RequestError},
        url::{Parsed, checked_password},
    },
};

const RIGHTS: &str = "SELECT, INSERT, UPDATE, DELETE";
/// The poller tells of changes. A waiter's own read only finds what it has missed.
const POLL: Duration = Duration::from_secs(60);
/// Beside its pause, a waiter has this time to read and to write.
const ANSWER_TIME: Duration = Duration::from_millis(1_500);
/// In hexadecimal, a quarter more fits into the 1 MiB of `max_allowed_packet` that old configurations have.
const TEXT_BYTES_MAX: usize = 256 << 10;

/// The settings of a [`MySql`] store that its URL does not have.
#[derive(Clone)]
#[must_use]
pub struct Builder {
    url: String,
    password: Option<String>,
    accounts: Vec<String>,
}

impl MySql {
    /// Opens the store at `mysql://USER:PASSWORD@HOST:PORT/DATABASE`, or at the same with `mariadb://`.
    ///
    /// # Errors
    ///
    /// As [`Builder::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// The settings for a URL. Does no I/O.
    pub fn builder(url: &str) -> Builder {
        Builder { url: url.to_owned(), password: None, accounts: Vec::new() }
    }
}

impl Builder {
    /// Replaces the URL's password. It needs no percent-encoding.
    pub fn password(self, password: impl Into<String>) -> Self {
        Self { password: Some(password.into()), ..self }
    }

    /// [`Builder::init`] lets this account use the locks: `USER`, which means `USER@%`, or `USER@HOST`. The account must exist.
    pub fn grant_to(mut self, account: impl Into<String>) -> Self {
        self.accounts.push(account.into());
        self
    }

    /// Opens the store. It logs a warning if the server does not sync at each commit.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL or login, a missing right, a table without InnoDB, or if [`Builder::init`] has not made
    /// the store. [`ErrorKind::Unavailable`] if the server does not answer, or is read-only.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<MySql> {
        open(&Pool::new(self.config().map_err(|why| wrong(&why))?)).await
    }

    /// Makes the table unless it is there, grants the rights on it, and opens the store. The database must exist.
    ///
    /// Many clients may call it at once, also while the store is in use. If the store is there and nothing is to be granted, it needs
    /// no more rights than [`Builder::connect`].
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if the account may not create or grant; else as [`Builder::connect`].
    ///
    /// # Cancel safety
    ///
    /// It is not one transaction. When it is dropped or fails, call it again.
    pub async fn init(self) -> Result<MySql> {
        let (sql, pool) = (self.init_sql()?, Pool::new(self.config().map_err(|why| wrong(&why))?));
        if self.accounts.is_empty() {
            match open(&pool).await {
                Err(error) if error.kind() == ErrorKind::Invalid => {}
                answer => return answer,
            }
        }
        let make = || async {
            pool.run(&sql).await.map_err(|failure| match (failure.code, failure.error) {
                (Some(NO_RIGHT), error) => RequestError::invalid(format!("the table was not set up: {error}")),
                (Some(_), error) if error.cause == Cause::Overloaded => RequestError::invalid(format!(
                    "the table was not set up: {error}; an account must exist before it is granted anything"
                )),
                (_, error) => error,
            })
        };
        let settings = &pool.config.settings;
        pool.get_ready().await.map_err(|error| error.at(&settings.url))?;
        settings.patience().repeat(make).await.map_err(|error| error.at(&settings.url))?;
        open(&pool).await
    }

    /// The SQL that [`Builder::init`] would run, for an administrator to read and apply. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL or account.
    pub fn init_sql(&self) -> Result<String> {
        let sql = self.config().and_then(|config| {
            let table = config.quoted_table();
            let create = include_str!("table.sql").replace(&quoted(TABLE), &table);
            set_up_sql((&table, &create), RIGHTS, &self.accounts)
        });
        sql.map_err(|why| wrong(&why))
    }

    fn config(&self) -> Parsed<Config> {
        let mut config = Config::parse(&self.url)?;
        if let Some(password) = &self.password {
            config.password = Some(checked_password(password)?.to_owned());
        }
        Ok(config)
    }
}

/// A node of Galera may take a login, and then refuse the first read. So each server gets a try.
async fn open(pool: &Arc<Pool>) -> Result<MySql> {
    let config = &pool.config;
    let settings = Settings {
        poll: Some(POLL),
        answer_limit: Some(PAUSE_MAX.max(config.poll) + ANSWER_TIME),
        text_bytes_max: TEXT_BYTES_MAX,
        prune_after: Duration::ZERO,
        has_floors_by_clock: true,
        ..config.settings.clone()
    };
    let mut others = config.servers.iter().skip(1);
    loop {
        pool.get_ready().await.map_err(|error| error.at(&settings.url))?;
        match Engine::connect(Table::new(Arc::clone(pool)), settings.clone()).await {
            Err(error) if error.kind() == ErrorKind::Unavailable && others.next().is_some() => {}
            answer => return answer.map(MySql),
        }
    }
}

fn wrong(why: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("the store in MySQL cannot be opened: {why}"))
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("accounts", &self.accounts).finish_non_exhaustive()
    }
}
