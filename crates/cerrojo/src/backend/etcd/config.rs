//! The store's settings: the URL, and the builder that can change them.

use std::{fmt, time::Duration};

use super::keys::KeySpace;
use crate::{
    net::url::{
        Address, Login, Parsed, Tls, Url, UrlOptions, checked_limit, checked_password, decoded,
    },
    sessions::Sharing,
};

/// The port of a member that names none.
const PORT: u16 = 2379;
const PREFIX: &str = "cerrojo/";
const CALL_LIMIT: Duration = Duration::from_secs(1);

/// Everything that a connection and a lock need to know.
#[derive(Clone)]
pub(super) struct Config {
    pub(super) members: Vec<Address>,
    pub(super) login: Option<Login>,
    pub(super) tls: Option<Tls>,
    pub(super) space: KeySpace,
    pub(super) sharing: Sharing,
    pub(super) call_limit: Duration,
}

/// Shows the user, and never the password. A user without a password may be a misplaced password, so it is hidden too.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { members, login, tls, space, sharing, call_limit } = self;
        let login = login.as_ref().filter(|login| !login.password.is_empty());
        f.debug_struct("Config")
            .field("members", members)
            .field("user", &login.and_then(|login| login.user.as_ref()))
            .field("tls", tls)
            .field("space", space)
            .field("sharing", sharing)
            .field("call_limit", call_limit)
            .finish()
    }
}

/// Opens an [`Etcd`](super::Etcd) store.
#[derive(Clone, Debug)]
pub struct Builder(pub(super) Parsed<Config>);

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
}

/// Parses a URL. Errors do not repeat it, because it may hold a password.
fn parse(url: &str) -> Parsed<Config> {
    let mut url = Url::parse(url)?;
    let is_encrypted = match url.scheme {
        "etcd" => false,
        "etcds" => true,
        scheme => return Err(format!("unknown scheme `{scheme}`: use etcd or etcds")),
    };
    let options = &mut url.options;
    let config = Config {
        members: Address::parse_list(url.hosts, PORT)?,
        login: url.login.map(|text| Login::parse(text, "user:password")).transpose()?,
        tls: if is_encrypted { Some(options.tls()?) } else { None },
        space: KeySpace::new(prefix(url.path, options)?)?,
        sharing: Sharing::named(options.take("sessions").as_deref())?,
        call_limit: options.call_limit(CALL_LIMIT)?,
    };
    options.nothing_left("prefix, sessions, call_limit_ms; with etcds ca, cert, key")?;
    Ok(config)
}

/// A path gets a final slash; the option is used as given.
fn prefix(path: &str, options: &mut UrlOptions) -> Parsed<String> {
    match (path.trim_end_matches('/'), options.take("prefix")) {
        ("", None) => Ok(PREFIX.to_owned()),
        ("", Some(prefix)) => Ok(prefix),
        (path, None) => Ok(format!("{}/", decoded(path)?)),
        _ => Err("give the prefix as the path or as the option `prefix`, not both".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::etcd::Etcd;

    fn members(url: &str) -> String {
        let members = parse(url).unwrap().members;
        members.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    fn prefix(url: &str) -> String {
        parse(url).unwrap().space.prefix().to_owned()
    }

    #[test]
    fn every_member_has_a_host_and_a_port() {
        assert_eq!(members("etcd://h"), "h:2379");
        assert_eq!(members("etcds://a:1,b,[::1]:3,[::2]"), "a:1 b:2379 [::1]:3 [::2]:2379");
    }

    #[test]
    fn the_prefix_is_a_path_or_just_what_the_option_says() {
        assert_eq!(prefix("etcd://h"), "cerrojo/");
        assert_eq!(prefix("etcd://h/"), "cerrojo/");
        assert_eq!(prefix("etcd://h/app/locks"), "app/locks/");
        assert_eq!(prefix("etcd://h/app/"), "app/");
        assert_eq!(prefix("etcd://h?prefix="), "");
        assert_eq!(prefix("etcd://h?prefix=/app"), "/app");
    }

    #[test]
    fn everything_else_is_an_option_with_a_default() {
        let config = parse("etcd://h").unwrap();
        assert!(config.login.is_none() && config.tls.is_none());
        assert_eq!((config.sharing, config.call_limit), (Sharing::PerTtl, CALL_LIMIT));
        let config =
            parse("etcds://u%40x:p%3A@h?sessions=per-lock&call_limit_ms=500&ca=/c&cert=/d&key=/e")
                .unwrap();
        let login = config.login.unwrap();
        assert_eq!((login.user.as_deref(), login.password.as_str()), (Some("u@x"), "p:"));
        assert_eq!(config.sharing, Sharing::PerLock);
        assert_eq!(config.call_limit, Duration::from_millis(500));
        assert_eq!(config.tls.unwrap().client, Some(("/d".into(), "/e".into())));
    }

    // Proves: safe-setup
    #[test]
    fn errors_do_not_show_the_password() {
        let cases = [
            ("etcd:h", "://"),
            ("etc://h", "etcds"),
            ("etcd://", "host:port"),
            ("etcd://a,,b", "host:port"),
            ("etcd://h:x", "host:port"),
            ("etcd://secret@h", "user:password"),
            ("etcd://h/app?prefix=b", "not both"),
            ("etcd://h?prefix=%01", "visible"),
            ("etcd://h?pool=3", "call_limit_ms"),
            ("etcd://h?ca=x", "unknown option `ca`"),
            ("etcds://h?cert=x", "must be given together"),
            ("etcd://h?sessions=2", "per-lock"),
            ("etcd://h?call_limit_ms=9", "10 ms"),
            ("etcd://h?call_limit_ms=9&call_limit_ms=9", "twice"),
        ];
        for (url, wanted) in cases {
            let why = parse(url).unwrap_err();
            assert!(why.contains(wanted), "{url}: {why}");
            assert!(!why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn a_password_is_never_shown() {
        let shown = format!("{:?}", Etcd::builder("etcd://ann:secret@h").login("bob", "secret"));
        assert!(shown.contains("bob") && !shown.contains("secret"), "{shown}");
        let misplaced = format!("{:?}", Etcd::builder("etcd://secret:@h"));
        assert!(!misplaced.contains("secret"), "{misplaced}");
    }
}
