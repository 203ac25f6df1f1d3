//! The store's settings: the URL, and the builder that can change them.

use std::time::Duration;

use zookeeper_client::{Acl, AuthId, CreateMode, Permission};

use crate::{
    Ttl,
    net::url::{self, Address, Login, Parsed, Tls, Url, checked_limit, decoded},
    sessions::Sharing,
};

/// The port of a server that names none.
const PORT: u16 = 2181;
const ROOT: &str = "/cerrojo";
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// Access only with the creator's login.
const FOR_THE_USER: &str = "auth::cdrwa";
const FOR_ANYONE: &str = "world:anyone:cdrwa";

/// Everything that a connection and a lock need to know.
#[derive(Clone, Debug)]
pub(super) struct Config {
    /// As `host:port,host:port`.
    pub(super) servers: String,
    pub(super) login: Option<Login>,
    pub(super) tls: Option<Tls>,
    /// Without a slash at its end.
    pub(super) root: String,
    pub(super) format: Format,
    /// `None`: the default for the login.
    pub(super) acl: Option<Vec<Acl>>,
    pub(super) sharing: Sharing,
    /// Whether a waiter keeps a session with its TTL, and so a second connection.
    pub(super) has_ready_waiters: bool,
    pub(super) first_ttl: Option<Ttl>,
    pub(super) call_limit: Duration,
}

impl Config {
    /// The ACL of new nodes.
    pub(super) fn acl(&self) -> Parsed<Vec<Acl>> {
        let default = if self.login.is_some() { FOR_THE_USER } else { FOR_ANYONE };
        self.acl.clone().map_or_else(|| acl(default), Ok)
    }
}

/// Which other libraries' locks on the same path exclude ours, so that fleets can be mixed.
///
/// All three have the same entries, which Curator's `InterProcessMutex` sees as its own, and kazoo's `Lock` if it is told of
/// them. They differ in what becomes of a lock's node when nobody wants the lock.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Only Cerrojo's: the servers remove empty nodes, and so does [pruning](crate::Locker::prune).
    #[default]
    Cerrojo,
    /// Curator's too: the servers remove empty nodes that we or Curator have made, and pruning leaves them alone.
    Curator,
    /// Also kazoo's locks. Empty nodes stay, because kazoo's `Lock` fails permanently when its node is removed.
    Kazoo,
}

impl Format {
    /// Every format, by the name that a URL has for it.
    pub(super) const ALL: [(&str, Self); 3] =
        [("cerrojo", Self::Cerrojo), ("curator", Self::Curator), ("kazoo", Self::Kazoo)];

    /// The mode of a lock's node. The servers remove empty containers once a minute.
    pub(super) fn parents(self) -> CreateMode {
        match self {
            Self::Cerrojo | Self::Curator => CreateMode::Container,
            Self::Kazoo => CreateMode::Persistent,
        }
    }

    /// Whether empty nodes are ours to remove.
    pub(super) fn is_own(self) -> bool {
        self == Self::Cerrojo
    }
}

/// Opens a [`ZooKeeper`](super::ZooKeeper) store.
#[derive(Clone, Debug)]
pub struct Builder(pub(super) Parsed<Config>);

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

    /// Lets the next waiter of a lock keep the session for its grant open. A hand-off after a long wait then takes 2 round trips instead
    /// of 7, but that waiter needs a second connection.
    #[must_use]
    pub fn ready_waiters(self) -> Self {
        self.try_set(|config| Ok(Config { has_ready_waiters: true, ..config }))
    }

    /// The TTL of a lock that is acquired just after connecting. The first session gets it, which saves 4 round trips and a connection. It is
    /// ignored below 6 s, and if each lock has its own session.
    ///
    /// Leave it out for a lease that will be detached. At `maxClientCnxns`, its holder would have no connection to give up for that.
    #[must_use]
    pub fn first_ttl(self, ttl: Ttl) -> Self {
        self.try_set(|config| Ok(Config { first_ttl: Some(ttl), ..config }))
    }

    /// How long a call may take before its outcome is unknown, 2 s by default; from 10 ms to 1 minute.
    #[must_use]
    pub fn call_limit(self, limit: Duration) -> Self {
        self.try_set(|config| Ok(Config { call_limit: checked_limit(limit)?, ..config }))
    }

    fn try_set(self, change: impl FnOnce(Config) -> Parsed<Config>) -> Self {
        Self(self.0.and_then(change))
    }
}

/// Parses a URL. Errors do not repeat it, because it may hold a password.
fn parse(url: &str) -> Parsed<Config> {
    let mut url = Url::parse(url)?;
    let is_encrypted =
        url::choose("scheme", url.scheme, &[("zookeeper", false), ("zookeepers", true)])?;
    let path = Some(url.path).filter(|path| !path.is_empty());
    let root =
        path.map_or(Ok(ROOT.to_owned()), |path| Ok::<_, String>(format!("/{}", decoded(path)?)));
    let options = &mut url.options;
    let config = Config {
        servers: addresses(url.hosts)?,
        login: url.login.map(|login| checked_login(&decoded(login)?)).transpose()?,
        tls: if is_encrypted { Some(options.tls()?) } else { None },
        root: checked_root(&root?)?,
        format: options.one_of("format", &Format::ALL)?,
        acl: options.take("acl").map(|text| acl(&text)).transpose()?,
        sharing: Sharing::named(options.take("sessions").as_deref())?,
        has_ready_waiters: options.one_of("waiters", &[("lean", false), ("ready", true)])?,
        first_ttl: None,
        call_limit: options.call_limit(CALL_LIMIT)?,
    };
    options
        .nothing_left("format, acl, sessions, waiters, call_limit_ms; with TLS ca, cert, key")?;
    Ok(config)
}

/// A user's name has no colon, and the password may have some.
fn checked_login(text: &str) -> Parsed<Login> {
    match text.split_once(':') {
        None | Some(("", _)) => Err("the login must be user:password".to_owned()),
        Some((user, password)) => Ok(Login { user: Some(user.into()), password: password.into() }),
    }
}

/// The servers' addresses in the form that the driver reads.
fn addresses(hosts: &str) -> Parsed<String> {
    let addresses: Parsed<Vec<_>> = hosts.split(',').map(address).collect();
    Ok(addresses?.join(","))
}

fn address(text: &str) -> Parsed<String> {
    let address = Address::parse(text, PORT)?;
    let is_host = |c: char| c.is_ascii_alphanumeric() || ".-_:%".contains(c);
    match address.port > 0 && address.host.chars().all(is_host) {
        true => Ok(address.to_string()),
        false => Err(format!("`{text}` is not a valid host:port")),
    }
}

fn checked_root(root: &str) -> Parsed<String> {
    let is_part = |part: &str| !["", ".", ".."].contains(&part);
    let is_path = root.strip_prefix('/').is_some_and(|path| path.split('/').all(is_part));
    if !is_path || root.chars().any(char::is_control) {
        return Err(format!(
            "{root:?} is not a valid root: use a node below /, such as /app/locks"
        ));
    }
    if root == "/zookeeper" || root.starts_with("/zookeeper/") {
        return Err("/zookeeper is reserved by ZooKeeper: choose another path".to_owned());
    }
    Ok(root.to_owned())
}

fn acl(text: &str) -> Parsed<Vec<Acl>> {
    text.split(',').map(one_of_acl).collect()
}

fn one_of_acl(text: &str) -> Parsed<Acl> {
    let wrong =
        || format!("`{text}` is not a valid ACL: use scheme:id:cdrwa, as for `setAcl` in zkCli.sh");
    let (who, rights) = text.rsplit_once(':').ok_or_else(wrong)?;
    let (scheme, id) = who.split_once(':').ok_or_else(wrong)?;
    let rights =
        rights.chars().try_fold(Permission::NONE, |all, letter| Some(all | right(letter)?));
    let is_whole = !scheme.is_empty() && rights != Some(Permission::NONE);
    let rights = rights.filter(|_| is_whole).ok_or_else(wrong)?;
    Ok(Acl::new(rights, AuthId::new(scheme, id)))
}

fn right(letter: char) -> Option<Permission> {
    Some(match letter {
        'c' => Permission::CREATE,
        'd' => Permission::DELETE,
        'r' => Permission::READ,
        'w' => Permission::WRITE,
        'a' => Permission::ADMIN,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_says_where_the_servers_and_the_locks_are() {
        for (url, servers, root) in [
            ("zookeeper://h", "h:2181", "/cerrojo"),
            ("zookeeper://h/", "h:2181", "/cerrojo"),
            (
                "zookeeper://a,b:7,[::1]:8,[::1]/app/locks",
                "a:2181,b:7,[::1]:8,[::1]:2181",
                "/app/locks",
            ),
            ("zookeepers://h:1/a%20b", "h:1", "/a b"),
        ] {
            let config = parse(url).unwrap();
            assert_eq!((config.servers.as_str(), config.root.as_str()), (servers, root));
            assert_eq!(config.tls.is_some(), url.starts_with("zookeepers"));
        }
    }

    #[test]
    fn a_login_is_the_owner_of_the_nodes_unless_another_acl_is_named() {
        let config = parse("zookeeper://ann:p%40s:s@h").unwrap();
        let Login { user, password } = config.login.as_ref().unwrap();
        assert_eq!((user.as_deref(), password.as_str()), (Some("ann"), "p@s:s"));
        assert!(!format!("{config:?}").contains("p@s"));
        assert!(!format!("{config:?}").contains("ann"), "a mistyped URL has its secret there");
        assert_eq!(config.acl().unwrap(), [Acl::new(Permission::ALL, AuthId::authed())]);
        let open = [Acl::new(Permission::ALL, AuthId::anyone())];
        assert_eq!(parse("zookeeper://h").unwrap().acl().unwrap(), open);
        let config = parse("zookeeper://h?acl=auth::cdrwa,digest:bob:X%2BY=:r").unwrap();
        let bob = Acl::new(Permission::READ, AuthId::new("digest", "bob:X+Y="));
        assert_eq!(config.acl().unwrap(), [Acl::new(Permission::ALL, AuthId::authed()), bob]);
    }

    #[test]
    fn options_have_their_ranges() {
        let config =
            parse("zookeeper://h?format=kazoo&sessions=per-lock&call_limit_ms=500").unwrap();
        assert_eq!(config.format, Format::Kazoo);
        assert_eq!(config.sharing, Sharing::PerLock);
        assert_eq!(config.call_limit, Duration::from_millis(500));
        let config = parse("zookeepers://h?ca=/a&cert=/b&key=/c").unwrap();
        assert_eq!(config.tls.unwrap().client, Some(("/b".into(), "/c".into())));
    }

    // Proves: safe-setup
    #[test]
    fn errors_do_not_show_the_password() {
        for (url, wanted) in [
            ("zookeeper:h", "//"),
            ("zk://u:secret@h", "unknown scheme `zk`"),
            ("zookeeper://secret@h", "user:password"),
            ("zookeeper://u:secret@h:x", "host:port"),
            ("zookeeper://u:secret@h:0", "host:port"),
            ("zookeeper://u:secret@", "host:port"),
            ("zookeeper://u:secret@h//a", "not a valid root"),
            ("zookeeper://u:secret@h/a/../b", "not a valid root"),
            ("zookeeper://u:secret@h/zookeeper/x", "reserved by ZooKeeper"),
            ("zookeeper://u:secret@h?acl=world:anyone:x", "setAcl"),
            ("zookeeper://u:secret@h?acl=world:anyone:", "setAcl"),
            ("zookeeper://u:secret@h?format=zk", "curator, kazoo"),
            ("zookeeper://u:secret@h?sessions=3", "per-lock"),
            ("zookeeper://u:secret@h?call_limit_ms=1", "10 ms"),
            ("zookeeper://u:secret@h?ca=/a", "unknown option `ca`"),
            ("zookeepers://u:secret@h?cert=/a", "must be given together"),
            ("zookeeper://u:secret@h?acl=a::r&acl=b::r", "twice"),
        ] {
            let why = parse(url).unwrap_err();
            assert!(why.contains(wanted), "{url}: {why}");
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
