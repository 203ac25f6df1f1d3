//! A new connection: TLS, the login, the session's settings, and whether the server can keep the promises.

use std::{collections::HashMap, panic::AssertUnwindSafe};

use futures_util::FutureExt;
use mysql_async::{ClientIdentity, Conn, DriverError, Error, OptsBuilder, SslOpts, from_row_opt};
use scopeguard::ScopeGuard;

use super::{
    config::{Config, Server, SslMode},
    error::{NO_VARIABLE, of_login, other_plugin},
};
use crate::{
    net::{
        mysql::{Hex, SET_MODE, code_of, send},
        request::{Answer, Cause, RequestError},
        tls::{self, Unreadable},
    },
    runtime::process::Process,
};

/// Replaces each default of the server that could change a result. READ COMMITTED takes no gap locks, with which the writes of
/// different names would deadlock. The short waits keep a write that its caller has given up from staying in the server.
const SETTINGS: &str = "SET autocommit = 1, completion_type = 'NO_CHAIN', sql_safe_updates = 0, sql_big_selects = 1, \
    sql_select_limit = 1000000, innodb_lock_wait_timeout = 1, lock_wait_timeout = 1; \
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
const VARIABLES: &str = "SHOW VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only', 'innodb_flush_log_at_trx_commit', \
    'log_bin', 'sync_binlog', 'binlog_format', 'wsrep_on', 'group_replication_single_primary_mode')";
/// Galera's nodes answer reads from their own state, unless the session asks for this.
const FRESH_READS: &str = "SET wsrep_sync_wait = 1";

/// The driver skips the check of the name by looking for this word in the text of an error. The errors of rustls no longer have
/// it, but they repeat the name that was expected.
const ANY_NAME: &str = "NotValidForName";

/// A connection that is closed at once when it is dropped. The driver would go on using it in a task, without a time limit.
pub(super) type Session = ScopeGuard<Conn, Box<dyn FnOnce(Conn) + Send + Sync>>;

pub(super) fn closing(connection: Conn) -> Session {
    let process = Process::this();
    let close = move |connection: Conn| match process.is_forked() {
        // The child shares the socket, and must not end its parent's session.
        true => std::mem::forget(connection),
        // The first poll says goodbye if the socket has room, and marks the connection so that no pool uses it again.
        false => drop(connection.disconnect().now_or_never()),
    };
    scopeguard::guard(connection, Box::new(close))
}

/// A connection that is ready, and what was learnt of its server.
pub(super) struct Opened {
    pub(super) session: Session,
    pub(super) lacks_tls: bool,
    pub(super) is_galera: bool,
    pub(super) warnings: Vec<String>,
}

/// With `lacks_tls`, the mode PREFERRED does not ask for TLS. To ask in vain costs a connection.
pub(super) async fn open(config: &Config, server: &Server, lacks_tls: bool) -> Answer<Opened> {
    let may_be_plain = config.ssl_mode == SslMode::Preferred;
    let mut ssl = match server {
        Server::Tcp(_) if !(may_be_plain && lacks_tls) => {
            ssl_options(config).map_err(|it| it.to_string())?
        }
        _ => None,
    };
    let connection = loop {
        // The driver panics if the account has one of MariaDB's plugins for which it was not built.
        let login = AssertUnwindSafe(Conn::new(options(config, server).ssl_opts(ssl.clone())));
        match login.catch_unwind().await.map_err(|_| other_plugin())? {
            Err(Error::Driver(DriverError::NoClientSslFlagFromServer))
                if may_be_plain && ssl.is_some() =>
            {
                ssl = None;
            }
            answer => break answer.map_err(|error| of_login(&error))?,
        }
    };
    let mut session = closing(connection);
    let facts = prepare(&mut session, config).await.map_err(|error| of_login(&error))?;
    Ok(Opened {
        session,
        lacks_tls: ssl.is_none(),
        is_galera: is_galera(&facts),
        warnings: check(&facts)?,
    })
}

fn options(config: &Config, server: &Server) -> OptsBuilder {
    // With these three settings the driver asks the server for none.
    let options = OptsBuilder::default()
        .prefer_socket(false)
        .max_allowed_packet(Some(16 << 20))
        .wait_timeout(Some(0));
    let options = options
        .user(Some(&config.user))
        .pass(config.password.as_ref())
        .db_name(Some(&config.database));
    let options = options.connect_attribute("program_name", "cerrojo");
    match server {
        Server::Tcp(address) => options.ip_or_hostname(&address.host).tcp_port(address.port),
        Server::Socket(path) => options.socket(Some(path)),
    }
}

/// Reads the files for each connection, so that they can be replaced.
fn ssl_options(config: &Config) -> Result<Option<SslOpts>, Unreadable> {
    let trusting = || {
        let roots =
            tls::trusted(config.tls.ca.as_deref())?.into_iter().map(|it| it.to_vec().into());
        Ok(SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots.collect()))
    };
    let ssl = match config.ssl_mode {
        SslMode::Disabled => return Ok(None),
        SslMode::Preferred | SslMode::Required => {
            SslOpts::default().with_danger_accept_invalid_certs(true)
        }
        SslMode::VerifyCa => trusting()?
            .with_danger_skip_domain_validation(true)
            .with_danger_tls_hostname_override(Some(ANY_NAME)),
        SslMode::VerifyIdentity => trusting()?,
    };
    let identity = config.tls.client.as_ref().map(|(cert, key)| {
        // The driver's errors would not name the file.
        tls::chain(cert).and_then(|_| tls::private_key(key))?;
        Ok(ClientIdentity::new(cert.clone().into(), key.clone().into()))
    });
    tls::install_provider();
    Ok(Some(ssl.with_client_identity(identity.transpose()?)))
}

/// Some of the server's variables by their names, and the table's `engine`.
type Facts = HashMap<String, String>;

async fn prepare(connection: &mut Conn, config: &Config) -> mysql_async::Result<Facts> {
    let table = &config.table;
    let engine = format!(
        "SELECT 'engine', COALESCE(engine, 'none') FROM information_schema.tables WHERE table_schema = DATABASE() \
         AND table_name = '{table}' AND CAST(table_name AS BINARY) = {}",
        Hex(table)
    );
    let sql = format!("SET NAMES utf8mb4; {SET_MODE}; {SETTINGS}; {VARIABLES}; {engine}");
    let rows = match send(connection, &sql).await {
        Err(error)
            if code_of(&error) == Some(NO_VARIABLE) && error.to_string().contains("innodb") =>
        {
            Vec::new()
        }
        answers => answers?.rows,
    };
    let facts: Facts = rows.into_iter().flat_map(from_row_opt).collect();
    if is_galera(&facts) {
        send(connection, FRESH_READS).await?;
    }
    Ok(facts)
}

fn is_galera(facts: &Facts) -> bool {
    facts.get("wsrep_on").is_some_and(|value| value == "ON")
}

/// Refuses a server that cannot keep the locks, and returns the warnings about one that may lose them.
fn check(facts: &Facts) -> Answer<Vec<String>> {
    let value = |name: &str| facts.get(name).map(String::as_str);
    for name in ["read_only", "innodb_read_only"] {
        if value(name).is_some_and(|value| value != "OFF") {
            return Err(read_only(name));
        }
    }
    let (has_log, flush) =
        (value("log_bin") == Some("ON"), value("innodb_flush_log_at_trx_commit"));
    let Some(flush) = flush else {
        return Err(RequestError::invalid(
            "the server has no InnoDB, which the locks need: remove `innodb=OFF` or `skip-innodb`",
        ));
    };
    if let Some(engine) = value("engine").filter(|engine| !engine.eq_ignore_ascii_case("InnoDB")) {
        return Err(format!("the table has ENGINE={engine}, but the locks need transactions: run ALTER TABLE with ENGINE=InnoDB").into());
    }
    if has_log && value("binlog_format") == Some("STATEMENT") {
        return Err(RequestError::invalid(
            "the server has binlog_format=STATEMENT, which cannot log the locks' writes: set it to ROW or MIXED",
        ));
    }
    let mut warnings = Vec::new();
    // MariaDB's 3 syncs too.
    if !["1", "3"].contains(&flush) {
        warnings.push(format!("the server has innodb_flush_log_at_trx_commit={flush}, so after a crash a lock can have two holders: set it to 1"));
    }
    if let Some(sync) = value("sync_binlog").filter(|sync| has_log && *sync != "1") {
        warnings.push(format!("the server has sync_binlog={sync}, so after a power loss it or its replicas can lack a grant: set it to 1"));
    }
    if value("group_replication_single_primary_mode") == Some("OFF") {
        warnings.push("the server has group_replication_single_primary_mode=OFF: connect all clients to one member, or their reads can be stale".to_owned());
    }
    Ok(warnings)
}

/// This passes when a failover ends.
pub(super) fn read_only(setting: &str) -> RequestError {
    let text = format!("the server has {setting}=ON, as a replica has: the locks need the primary");
    RequestError::new(Cause::Unreachable, text)
}
