//! A database of its own for each test, on a server with the usual settings or with unusual ones.

use std::{
    io,
    sync::{
        Arc, LazyLock, Mutex, Weak,
        atomic::{AtomicU32, Ordering},
    },
};

use cerrojo::{
    Locker, Result, Share,
    backend::mysql::MySql,
    spi::{Acquired, Backend, Request},
};
use cerrojo_testbed::{MySqlServer, Proxy, Shared, need};
use cerrojo_tests::{Outcome, connected, test_on, ttl};
use libtest_mimic::Trial;
use mysql_async::{Conn, OptsBuilder};

pub(crate) const JOB: &str = "job";
/// A TTL that does not end during a test.
pub(crate) const LASTING_MS: u64 = 600_000;
/// The administrator's statements do not depend on the server's settings either.
const PLAIN: &str = "SET sql_mode = 'STRICT_ALL_TABLES', autocommit = 1, completion_type = 'NO_CHAIN', \
                     sql_safe_updates = 0, sql_select_limit = 1000000;";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Settings {
    Usual,
    /// Each setting is one with which a careless statement would give another result.
    Unusual,
}

impl Settings {
    /// The server of all tests that break nothing. It runs while one of them is still to end.
    pub(crate) fn shared(self) -> Arc<Shared<MySqlServer>> {
        static SHARED: LazyLock<Mutex<[Weak<Shared<MySqlServer>>; 2]>> =
            LazyLock::new(Mutex::default);
        let known = &mut SHARED.lock().unwrap()[usize::from(self == Self::Unusual)];
        let shared = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&shared);
        shared
    }

    pub(crate) fn start(self) -> fn() -> io::Result<MySqlServer> {
        match self {
            Self::Usual => MySqlServer::start,
            Self::Unusual => unusual,
        }
    }
}

fn unusual() -> io::Result<MySqlServer> {
    let builder = MySqlServer::builder().option("--loose-innodb-snapshot-isolation=ON");
    let builder = builder
        .option("--transaction-isolation=SERIALIZABLE")
        .option("--loose-skip-character-set-client-handshake");
    let server = builder
        .option("--character-set-server=latin1")
        .option("--collation-server=latin1_german2_ci")
        .start()?;
    let more = if server.is_mariadb() {
        ",ORACLE,EMPTY_STRING_IS_NULL,SIMULTANEOUS_ASSIGNMENT"
    } else {
        ""
    };
    server.sql(&format!(
        "SET GLOBAL sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH,HIGH_NOT_PRECEDENCE{more}', \
         GLOBAL time_zone = '+13:00', GLOBAL autocommit = 0, GLOBAL completion_type = 'RELEASE', GLOBAL sql_safe_updates = 1, \
         GLOBAL sql_select_limit = 1, GLOBAL default_storage_engine = 'MyISAM'"
    ))?;
    Ok(server)
}

pub(crate) fn needing(programs: &[&str], test: Trial) -> Trial {
    test.with_ignored_flag(programs.iter().any(|program| need(program).is_ignored()))
}

/// A test in a new database of a shared server.
pub(crate) fn in_database<W: Future<Output = Outcome> + 'static>(
    settings: Settings,
    name: &str,
    proof: fn(Site) -> W,
) -> Trial {
    let name = if settings == Settings::Unusual {
        format!("mysql+unusual::{name}")
    } else {
        name.to_owned()
    };
    let proof = async move |server| proof(Site::on(server)?).await;
    needing(MySqlServer::PROGRAMS, test_on(&settings.shared(), &name, settings.start(), proof))
}

/// The tests of these proofs, each named as its function, on the servers with these settings.
macro_rules! on {
    ($all:expr, $($proof:ident),+ $(,)?) => {
        $all.into_iter().flat_map(|settings| [$($crate::site::in_database(settings, stringify!($proof), $proof)),+]).collect::<Vec<_>>()
    };
}
pub(crate) use on;

/// The tests of proofs that start their own servers.
macro_rules! alone {
    ($programs:expr, $($proof:ident),+ $(,)?) => {
        vec![$($crate::site::needing($programs, cerrojo_tests::test(stringify!($proof), $proof))),+]
    };
}
pub(crate) use alone;

pub(crate) const USUAL: [Settings; 1] = [Settings::Usual];
pub(crate) const BOTH: [Settings; 2] = [Settings::Usual, Settings::Unusual];

/// A store, and an account of the database's name that has only the rights of `store init --grant` and those on the table `counter`.
pub(crate) struct Site {
    pub(crate) server: Arc<MySqlServer>,
    pub(crate) database: String,
    pub(crate) proxy: Proxy,
}

impl Site {
    pub(crate) fn on(server: impl Into<Arc<MySqlServer>>) -> Outcome<Self> {
        let server: Arc<_> = server.into();
        let (database, proxy) = (new_store(&server)?, Proxy::start(server.port())?);
        let site = Self { server, database, proxy };
        site.sql(&format!(
            "CREATE TABLE counter (id INT PRIMARY KEY, number INT) ENGINE = InnoDB; INSERT INTO counter VALUES (1, 0), (2, 0);
             GRANT SELECT, UPDATE ON counter TO {}",
            site.database
        ))?;
        Ok(site)
    }

    /// Runs statements as the administrator.
    pub(crate) fn sql(&self, text: &str) -> io::Result<String> {
        self.server.sql(&format!("{PLAIN} USE {};\n{text}", self.database))
    }

    pub(crate) fn value(&self) -> io::Result<String> {
        self.sql("SELECT number FROM counter WHERE id = 1")
    }

    /// The URL by way of this port. Its calls have time for any busy machine.
    pub(crate) fn url_at(&self, port: u16) -> String {
        url_of(&self.database, port) + "?call_limit_ms=40000"
    }

    pub(crate) fn admin_url(&self) -> String {
        format!(
            "mysql://root@127.0.0.1:{}/{}?call_limit_ms=40000",
            self.server.port(),
            self.database
        )
    }

    pub(crate) async fn direct(&self) -> Outcome<MySql> {
        Ok(open(&self.url_at(self.server.port())).await?)
    }

    pub(crate) async fn proxied(&self) -> Outcome<MySql> {
        Ok(open(&self.url_at(self.proxy.port())).await?)
    }

    pub(crate) async fn locker(&self) -> Outcome<Locker<MySql>> {
        Ok(Locker::new(self.direct().await?))
    }

    pub(crate) fn options_at(&self, port: u16) -> OptsBuilder {
        let options =
            OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port).prefer_socket(false);
        options.user(Some(&self.database)).pass(Some("secret")).db_name(Some(&self.database))
    }

    /// A connection of the application, with the server's settings.
    pub(crate) async fn connection(&self) -> Outcome<Conn> {
        Ok(Conn::new(self.options_at(self.server.port())).await?)
    }
}

/// Makes a database with a store, and an account of the same name with the least rights. Returns that name.
pub(crate) fn new_store(server: &MySqlServer) -> io::Result<String> {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let name = format!("site{}", COUNT.fetch_add(1, Ordering::Relaxed));
    let sql =
        MySql::builder(&url_of(&name, 1)).grant_to(&name).init_sql().map_err(io::Error::other)?;
    server.sql(&format!(
        "{PLAIN} CREATE DATABASE {name}; CREATE USER {name} IDENTIFIED BY 'secret'; {sql}"
    ))?;
    Ok(name)
}

pub(crate) fn url_of(database: &str, port: u16) -> String {
    format!("mysql://{database}:secret@127.0.0.1:{port}/{database}")
}

pub(crate) async fn open(url: &str) -> Result<MySql> {
    connected(|| MySql::connect(url)).await
}

/// One try for the lock [`JOB`].
pub(crate) fn request(share: Share, ttl_ms: u64) -> Request {
    Request::new(JOB.parse().unwrap(), ttl(ttl_ms)).with_share(share)
}

pub(crate) fn lasting() -> Request {
    request(Share::Exclusive, LASTING_MS)
}

pub(crate) async fn is_refused(client: &MySql, request: &Request) -> Outcome<bool> {
    Ok(matches!(client.acquire(request).await?, Acquired::Refused(_)))
}
