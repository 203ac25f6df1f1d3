//! What a URL says: the servers, the login, TLS, and the store's options.

use std::{path::PathBuf, time::Duration};

use crate::{
    cas::Settings,
    net::{
        mysql::{quoted, quoted_table},
        url::{Address, Parsed, Tls, Url, UrlOptions, checked_password, decoded},
    },
    system::drivers::check_unix_sockets,
};

const OPTIONS: &str = "ssl-mode, ssl-ca, ssl-cert, ssl-key, socket, user, password, table, connections, poll_ms, \
                       clock_margin_ms, call_limit_ms";
/// The options of other drivers that change nothing here. An application's own URL often has one.
const IGNORED: &[&str] = &[
    "charset",
    "characterEncoding",
    "collation",
    "encoding",
    "loc",
    "parseTime",
    "serverTimezone",
    "timezone",
    "useUnicode",
];
pub(super) const TABLE: &str = "cerrojo_lock";
const PORT: u16 = 3306;
const CONNECTIONS: usize = 8;
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SslMode {
    Disabled,
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
}

pub(super) enum Server {
    Tcp(Address),
    Socket(String),
}

pub(super) struct Config {
    /// The first one that takes writes is used.
    pub(super) servers: Vec<Server>,
    pub(super) user: String,
    pub(super) password: Option<String>,
    pub(super) database: String,
    pub(super) table: String,
    pub(super) ssl_mode: SslMode,
    pub(super) tls: Tls,
    pub(super) connections: usize,
    /// The longest pause of the first waiter in a queue.
    pub(super) poll: Duration,
    pub(super) settings: Settings,
}

impl Config {
    pub(super) fn parse(url: &str) -> Parsed<Self> {
        let Url { scheme, login, hosts, path, mut options } = Url::parse(url)?;
        if !["mysql", "mariadb"].contains(&scheme) {
            return Err("the URL must begin with mysql:// or mariadb://".to_owned());
        }
        let database = decoded(path)?;
        if database.is_empty() || database.contains(['/', '@']) {
            let why = "is not the name of a database: write mysql://USER@HOST/DATABASE";
            return Err(match path {
                "" => "the URL names no database: write mysql://USER@HOST/DATABASE".to_owned(),
                path => options.wrong_path(path, why),
            });
        }
        let (user, password) = login_of(login.unwrap_or_default(), &mut options)?;
        let (ssl_mode, tls) = tls_of(&mut options)?;
        let socket = take(&mut options, &["socket", "unix_socket", "socketPath", "localSocket"])?;
        let table = take(&mut options, &["table"])?.unwrap_or_else(|| TABLE.to_owned());
        let connections = options.number("connections")?.unwrap_or(CONNECTIONS);
        let poll = options.number("poll_ms")?.map_or(POLL, Duration::from_millis);
        let mut settings = Settings::new("mysql", "");
        settings.take_options(&mut options)?;
        IGNORED.iter().for_each(|name| drop(options.take(name)));
        options.nothing_left(OPTIONS)?;
        quoted_table(&table)?;
        settings.check()?;
        if !(1..=32).contains(&connections) {
            return Err(format!("`connections` must be from 1 to 32, not {connections}"));
        }
        if !(5..=5_000).contains(&poll.as_millis()) {
            return Err(format!("`poll_ms` must be from 5 to 5000, not {}", poll.as_millis()));
        }
        let servers = servers_of(hosts, socket, ssl_mode)?;
        settings.url = shown(scheme, &servers, &database, &table);
        Ok(Self {
            servers,
            user,
            password,
            database,
            table,
            ssl_mode,
            tls,
            connections,
            poll,
            settings,
        })
    }

    /// The table with its database, for SQL.
    pub(super) fn quoted_table(&self) -> String {
        format!("{}.{}", quoted(&self.database), quoted(&self.table))
    }
}

/// An option that drivers spell in several ways.
fn take(options: &mut UrlOptions, spellings: &[&str]) -> Parsed<Option<String>> {
    let mut given = spellings.iter().filter_map(|name| Some((name, options.take(name)?)));
    match (given.next(), given.next()) {
        (Some((one, _)), Some((other, _))) => {
            Err(format!("`{one}` and `{other}` are the same option: give only one"))
        }
        (Some((name, value)), None) if value.is_empty() && *name != "password" => {
            Err(format!("the option `{name}` is empty: give a value, or leave it out"))
        }
        (given, _) => Ok(given.map(|(_, value)| value)),
    }
}

fn login_of(login: &str, options: &mut UrlOptions) -> Parsed<(String, Option<String>)> {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let mut either = |name, before_the_host: &str| match (before_the_host, take(options, &[name])?)
    {
        ("", option) => Ok(option),
        (text, None) => decoded(text).map(Some),
        _ => Err(format!("the {name} is given twice: before the host, and as an option")),
    };
    let (user, password) = (either("user", user)?, either("password", password)?);
    password.as_deref().map(checked_password).transpose()?;
    Ok((user.ok_or("the URL names no user: write mysql://USER@HOST/DATABASE")?, password))
}

fn tls_of(options: &mut UrlOptions) -> Parsed<(SslMode, Tls)> {
    let mode = take(options, &["ssl-mode", "ssl_mode", "sslmode", "sslMode"])?;
    let mut file = |what: &str| {
        let spellings = ["-", "_", ""].map(|between| format!("ssl{between}{what}"));
        take(options, &spellings.each_ref().map(String::as_str)).map(|it| it.map(PathBuf::from))
    };
    let (ca, client) = match (file("ca")?, file("cert")?, file("key")?) {
        (ca, Some(cert), Some(key)) => (ca, Some((cert, key))),
        (ca, None, None) => (ca, None),
        _ => return Err("`ssl-cert` and `ssl-key` must be given together".to_owned()),
    };
    let word = mode.as_deref().map(|mode| mode.to_ascii_lowercase().replace('-', "_"));
    // After MySQL's own name stand those of MariaDB's connectors.
    let mode = match word.as_deref() {
        None if ca.is_some() => SslMode::VerifyCa,
        None if client.is_some() => SslMode::Required,
        Some("disabled" | "disable") => SslMode::Disabled,
        None | Some("preferred" | "prefer") => SslMode::Preferred,
        Some("required" | "require" | "trust") => SslMode::Required,
        Some("verify_ca") => SslMode::VerifyCa,
        Some("verify_identity" | "verify_full") => SslMode::VerifyIdentity,
        Some(_) => {
            let all = "DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY";
            return Err(format!("`ssl-mode` must be {all}"));
        }
    };
    let why = match (mode, &ca) {
        (SslMode::VerifyCa, None) => {
            "`ssl-mode=VERIFY_CA` checks no name, so it needs `ssl-ca` with your own authority"
        }
        (SslMode::Disabled | SslMode::Preferred | SslMode::Required, Some(_)) => {
            "this `ssl-mode` would not use `ssl-ca`: choose VERIFY_CA or VERIFY_IDENTITY, or leave the file out"
        }
        (SslMode::Disabled, _) if client.is_some() => {
            "`ssl-mode=DISABLED` would not use `ssl-cert`: leave one of them out"
        }
        _ => return Ok((mode, Tls { ca, client })),
    };
    Err(why.to_owned())
}

fn servers_of(hosts: &str, socket: Option<String>, ssl_mode: SslMode) -> Parsed<Vec<Server>> {
    let Some(path) = socket else {
        if hosts.is_empty() {
            return Err("the URL names no host, and no `socket`".to_owned());
        }
        return Ok(Address::parse_list(hosts, PORT)?.into_iter().map(Server::Tcp).collect());
    };
    check_unix_sockets()?;
    if !hosts.is_empty()
        && !["localhost", "127.0.0.1"].contains(&&*Address::parse(hosts, PORT)?.host)
    {
        return Err("with `socket`, the host must be `localhost` or empty".to_owned());
    }
    match ssl_mode {
        SslMode::Disabled | SslMode::Preferred => Ok(vec![Server::Socket(path)]),
        _ => Err("a `socket` has no TLS: leave out the options that begin with `ssl`".to_owned()),
    }
}

/// The URL without the login.
fn shown(scheme: &str, servers: &[Server], database: &str, table: &str) -> String {
    let (mut hosts, mut options) = (Vec::new(), Vec::new());
    for server in servers {
        match server {
            Server::Tcp(address) => hosts.push(address.to_string()),
            Server::Socket(path) => options.push(format!("socket={path}")),
        }
    }
    options.extend((table != TABLE).then(|| format!("table={table}")));
    let mark = if options.is_empty() { "" } else { "?" };
    format!("{scheme}://{}/{database}{mark}{}", hosts.join(","), options.join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_urls_of_other_drivers_are_understood() {
        for (url, ssl_mode) in [
            ("mysql://ann:p%40ss@db/app", SslMode::Preferred),
            (
                "mariadb://db:3307,[::1]/app?user=ann&password=p%40ss&sslMode=verify-full",
                SslMode::VerifyIdentity,
            ),
            ("mysql://ann:p%40ss@db/app?charset=utf8mb4&ssl_ca=ca.pem", SslMode::VerifyCa),
            ("mysql://ann:p%40ss@db/app?ssl-mode=REQUIRED&parseTime=true", SslMode::Required),
            ("mysql://ann:p%40ss@db/app?sslmode=disable", SslMode::Disabled),
        ] {
            let config = Config::parse(url).unwrap();
            assert_eq!((&*config.user, config.password.as_deref()), ("ann", Some("p@ss")));
            assert_eq!(
                (&*config.quoted_table(), config.ssl_mode),
                ("`app`.`cerrojo_lock`", ssl_mode)
            );
            assert!(!config.settings.url.contains("ann"), "{}", config.settings.url);
        }
    }

    // Proves: safe-setup
    #[test]
    fn a_wrong_url_says_what_to_change_and_hides_the_password() {
        for (rest, advice) in [
            ("db", "names no database"),
            ("/app", "names no host"),
            ("db/app/locks", "not the name of a database"),
            ("db/app?ssl-mode=on", "VERIFY_IDENTITY"),
            ("db/app?ssl-mode=", "is empty"),
            ("db/app?ssl-mode=VERIFY_CA", "needs `ssl-ca`"),
            ("db/app?ssl-mode=REQUIRED&ssl-ca=a", "would not use"),
            ("db/app?ssl-mode=REQUIRED&sslMode=DISABLED", "the same option"),
            ("db/app?ssl-cert=a", "together"),
            ("db/app?useSSL=true", "unknown option `useSSL`"),
            ("db/app?password=secret", "given twice"),
            ("db/app?table=Locks", "a-z"),
            ("db/app?connections=0", "from 1 to 32"),
            ("db/app?poll_ms=1", "from 5 to 5000"),
        ] {
            let why = Config::parse(&format!("mysql://ann:secret@{rest}")).err().unwrap();
            assert!(why.contains(advice) && !why.contains("secret"), "{rest}: {why}");
        }
        assert!(Config::parse("mysql://db/app").err().unwrap().contains("names no user"));
        assert!(!Config::parse("mysql://ann:1/secret@db/app").err().unwrap().contains("secret"));
    }
}
