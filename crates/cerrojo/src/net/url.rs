//! The URL of a store: `scheme://login@host:port,host:port/path?option=value&option=value`.
//!
//! No error message repeats a login.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use percent_encoding::percent_decode_str;

use super::typed::{is_for_a_shell, plain};

/// A parsed value, or an error message.
pub(crate) type Parsed<T> = Result<T, String>;

/// The parts of a URL. Only the options are decoded.
pub(crate) struct Url<'a> {
    pub(crate) scheme: &'a str,
    pub(crate) login: Option<&'a str>,
    pub(crate) hosts: &'a str,
    /// Without the slash before it.
    pub(crate) path: &'a str,
    pub(crate) options: UrlOptions,
}

/// Refuses invisible characters: two URLs that look the same must name the same store.
pub(crate) fn checked(text: &str) -> Parsed<()> {
    let encoded = text.to_ascii_lowercase();
    if let Some(code) = ["%0a", "%0d", "%ef%bb%bf"].iter().find(|code| encoded.contains(**code)) {
        return Err(format!(
            "the URL contains {code}, an encoded line break or byte-order mark: remove that character"
        ));
    }
    plain(text)
}

/// Checks a password that is given outside a URL. One from a file often ends with a line break.
pub(crate) fn checked_password(password: &str) -> Parsed<&str> {
    match password.ends_with(['\r', '\n']) || password.starts_with('\u{feff}') {
        true => Err(
            "the password ends with a line break, or starts with a byte-order mark: remove that character"
                .to_owned(),
        ),
        false => Ok(password),
    }
}

impl<'a> Url<'a> {
    pub(crate) fn parse(url: &'a str) -> Parsed<Self> {
        checked(url)?;
        let (scheme, rest) =
            url.split_once("://").ok_or("the URL must begin with a scheme and ://")?;
        let Parts { login, hosts, path, query } = Parts::of(rest);
        let secrets = Secrets::of(path, query);
        let is_host = |host| Address::parse(host, 1).is_ok();
        if secrets.may_be_cut && !hosts.is_empty() && !hosts.split(',').all(is_host) {
            return Err(CUT.to_owned());
        }
        let options = UrlOptions::of(query, secrets)?;
        let prefix = options.given.get("prefix").is_some_and(|prefix| is_for_a_shell(prefix));
        if prefix || is_for_a_shell(path) {
            return Err(
                "the path or the prefix contains a $NAME that was not expanded: write its value instead".to_owned()
            );
        }
        Ok(Self { scheme, login, hosts, path, options })
    }
}

/// The advice for a password that is not encoded.
const CUT: &str = "/ ? # @ and % in a password must be percent-encoded: %2F %3F %23 %40 %25";

/// Where a part of an unencoded password may be. Messages do not repeat such text.
#[derive(Clone, Copy, Debug, Default)]
struct Secrets {
    /// After the hosts: a `/` or `?` in a password ends the hosts, and the `@` comes later.
    may_be_cut: bool,
    /// Among the options: an `&` in a password ends that option, and the rest looks like another one.
    has_option: bool,
}

impl Secrets {
    fn of(path: &str, query: &str) -> Self {
        let may_be_cut = path.contains('@') || query.contains('@');
        Self { may_be_cut, has_option: query.contains("password=") }
    }

    /// The message with `word` if it is safe to show, otherwise without it.
    fn message(self, word: &str, with: impl FnOnce(&str) -> String, without: &str) -> String {
        match self {
            Self { may_be_cut: false, has_option: false } => with(word),
            Self { may_be_cut: true, .. } => format!("{without}; {CUT}"),
            Self { .. } => format!("{without}; & in a password must be percent-encoded: %26"),
        }
    }
}

/// Percent-decodes a part of a URL.
pub(crate) fn decoded(text: &str) -> Parsed<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(|text| text.into_owned()).map_err(|_| "a part of the URL is not UTF-8".to_owned())
}

/// A host and its port. It is displayed as in a URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// An IPv6 address has no brackets here.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    pub(crate) fn parse(text: &str, default_port: u16) -> Parsed<Self> {
        let wrong = || format!("`{text}` is not a valid host:port");
        let (host, port) = match text.rsplit_once(':') {
            // An IPv6 address is in brackets.
            Some((host, number)) if !number.contains(']') => {
                (host, number.parse().map_err(|_| wrong())?)
            }
            _ => (text, default_port),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() { Err(wrong()) } else { Ok(Self { host: decoded(host)?, port }) }
    }

    pub(crate) fn parse_list(hosts: &str, default_port: u16) -> Parsed<Vec<Self>> {
        hosts.split(',').map(|host| Self::parse(host, default_port)).collect()
    }

    /// `host:port` as Redis writes it, even for an IPv6 address.
    pub(crate) fn without_brackets(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A user and a password. `Debug` shows neither: a mistyped URL can have the password in the place of the user.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl Login {
    /// Reads `user:password` or `:password`. The error message recommends `forms`.
    pub(crate) fn parse(text: &str, forms: &str) -> Parsed<Self> {
        let (user, password) = text.split_once(':').ok_or(format!("the login must be {forms}"))?;
        let user = Some(decoded(user)?).filter(|user| !user.is_empty());
        Ok(Self { user, password: decoded(password)? })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

/// Checks the time limit of a call.
pub(crate) fn checked_limit(limit: Duration) -> Parsed<Duration> {
    match (Duration::from_millis(10)..=Duration::from_secs(60)).contains(&limit) {
        true => Ok(limit),
        false => Err(format!("the call limit must be from 10 ms to 1 minute, not {limit:?}")),
    }
}

/// PEM files. Without `ca`, the system's root certificates are trusted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tls {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) client: Option<(PathBuf, PathBuf)>,
}

/// The query of a URL. Each option is taken once; an option that is left over is an error.
#[derive(Default)]
pub(crate) struct UrlOptions {
    given: BTreeMap<String, String>,
    secrets: Secrets,
}

impl UrlOptions {
    fn of(query: &str, secrets: Secrets) -> Parsed<Self> {
        let mut options = Self { secrets, ..Self::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let odd = "an option must be name=value";
            let pair = pair.split_once('=');
            let (name, value) = pair.ok_or_else(|| secrets.message("", |_| odd.to_owned(), odd))?;
            options.insert(&decoded(name)?, decoded(value)?)?;
        }
        Ok(options)
    }

    /// Fails if the option is already there.
    pub(crate) fn insert(&mut self, name: &str, value: String) -> Parsed<()> {
        let twice = |name: &str| format!("the option `{name}` is given twice");
        match self.given.insert(name.to_owned(), value) {
            Some(_) => Err(self.secrets.message(name, twice, "an option is given twice")),
            None => Ok(()),
        }
    }

    /// Adds the options of `defaults` that are not set.
    pub(crate) fn fill_in(&mut self, mut defaults: Self) {
        defaults.given.append(&mut self.given);
        self.given = defaults.given;
    }

    /// The message for a wrong path. It shows the path only if that cannot be part of a password.
    pub(crate) fn wrong_path(&self, path: &str, why: &str) -> String {
        self.secrets.message(path, |path| format!("`{path}` {why}"), &format!("the path {why}"))
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        self.given.remove(name)
    }

    /// An option with one of these values.
    pub(crate) fn one_of<T: Copy + Default>(&mut self, name: &str, all: &[(&str, T)]) -> Parsed<T> {
        self.take(name).map_or(Ok(T::default()), |wanted| choose(name, &wanted, all))
    }

    pub(crate) fn number<T: std::str::FromStr>(&mut self, name: &str) -> Parsed<Option<T>> {
        let number = self
            .take(name)
            .map(|text| text.parse().map_err(|_| format!("`{name}` must be a number")));
        number.transpose()
    }

    /// An option in milliseconds, or `off` for `None`.
    pub(crate) fn millis_or_off(
        &mut self,
        name: &str,
        default: Option<Duration>,
    ) -> Parsed<Option<Duration>> {
        match self.take(name).as_deref() {
            None => Ok(default),
            Some("off") => Ok(None),
            Some(text) => match text.parse() {
                Ok(millis) => Ok(Some(Duration::from_millis(millis))),
                Err(_) => Err(format!("`{name}` must be a number or `off`")),
            },
        }
    }

    pub(crate) fn tls(&mut self) -> Parsed<Tls> {
        let path = |text: Option<String>| text.map(PathBuf::from);
        let client = match (path(self.take("cert")), path(self.take("key"))) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err("`cert` and `key` must be given together".to_owned()),
        };
        Ok(Tls { ca: path(self.take("ca")), client })
    }

    /// The option `call_limit_ms`.
    pub(crate) fn call_limit(&mut self, default: Duration) -> Parsed<Duration> {
        let millis = self.number("call_limit_ms")?;
        checked_limit(millis.map_or(default, Duration::from_millis))
    }

    /// Fails if an option is left over. `known` lists the valid options.
    pub(crate) fn nothing_left(&self, known: &str) -> Parsed<()> {
        let unknown = |name: &str| format!("unknown option `{name}`; the options are {known}");
        let without = || format!("unknown option; the options are {known}");
        match self.given.keys().next() {
            Some(name) => Err(self.secrets.message(name, unknown, &without())),
            None => Ok(()),
        }
    }
}

/// The value with the name `wanted`. The error lists all names.
pub(crate) fn choose<T: Copy>(what: &str, wanted: &str, all: &[(&str, T)]) -> Parsed<T> {
    let found = all.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    let names: Vec<_> = all.iter().map(|(name, _)| *name).collect();
    found.ok_or_else(|| format!("unknown {what} `{wanted}`; use one of {}", names.join(", ")))
}

/// The text after `://`, split but not checked.
pub(crate) struct Parts<'a> {
    pub(crate) login: Option<&'a str>,
    pub(crate) hosts: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
}

impl<'a> Parts<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        let (rest, query) = text.split_once('?').unwrap_or((text, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, hosts) = authority.rsplit_once('@').unzip();
        Self { login, hosts: hosts.unwrap_or(authority), path, query }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_its_parts() {
        let url = Url::parse("s://u:p%40@a:1,b/x/y?n=%2F&m=").unwrap();
        assert_eq!(
            (url.scheme, url.login, url.hosts, url.path),
            ("s", Some("u:p%40"), "a:1,b", "x/y")
        );
        assert_eq!(
            url.options.given,
            [("m", ""), ("n", "/")].map(|(n, v)| (n.to_owned(), v.to_owned())).into()
        );
        let url = Url::parse("s://").unwrap();
        assert_eq!((url.login, url.hosts, url.path), (None, "", ""));
    }

    #[test]
    fn unintended_text_is_refused_and_not_repeated() {
        for (text, wanted) in [
            ("s://u:secret@h/a\r", "line break"),
            ("s://u:secret@h/a\r\n", "line break"),
            ("s://u:secret@h/a\n", "line break"),
            ("s://u:secret%0A@h/a", "%0a"),
            ("\u{feff}s://u:secret@h/a", "byte-order mark"),
            ("s://u:secret@h/a\u{200b}", "invisible character"),
            ("s://u:secret@h/a\t", "invisible character"),
            ("s://u:secret@h/a ", "space"),
            (" s://u:secret@h/a", "space"),
            ("s://u:secret@h/a\u{a0}", "space"),
            ("\"s://u:secret@h/a\"", "quote"),
            ("\u{201c}s://u:secret@h/a\u{201d}", "quote"),
            ("s://u:secret@h/$APP/a", "not expanded"),
            ("s://u:secret@h?prefix=${APP}", "not expanded"),
        ] {
            let Err(why) = Url::parse(text) else { panic!("{text:?}") };
            assert!(why.contains(wanted) && !why.contains("secret"), "{text:?}: {why}");
        }
        for text in ["s://u:p$a%20@h/a b", "s://h/\u{e9}?x='y'"] {
            assert!(Url::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_password_of_a_file_comes_without_its_line_end() {
        assert_eq!(checked_password("two words "), Ok("two words "));
        for password in ["secret\n", "secret\r\n", "\u{feff}secret"] {
            assert!(!checked_password(password).unwrap_err().contains("secret"));
        }
    }

    /// An unencoded password splits a URL into parts that look like a host, a path or an option.
    // Proves: safe-setup
    #[test]
    fn no_part_of_a_password_is_repeated_wherever_it_is_cut() {
        let letters: Vec<_> = "KQXZVW7/?#@&=/?".chars().collect();
        let mut state = 1_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            letters[usize::try_from(state >> 33).unwrap() % letters.len()]
        };
        for _ in 0..20_000 {
            let password = format!("K{}", (0..11).map(|_| next()).collect::<String>());
            for url in [
                format!("s://u:{password}@h:1/0"),
                format!("s://:{password}@h,i?a=b"),
                format!("s://h/m?sentinel_password={password}"),
            ] {
                let read: Parsed<()> = Url::parse(&url).and_then(|mut url| {
                    url.options.take("sentinel_password");
                    url.options.nothing_left("a")?;
                    Err(url.options.wrong_path(url.path, "is none"))
                });
                let why: Vec<_> = read.unwrap_err().chars().collect();
                let secret: Vec<_> = password.chars().collect();
                let is_told = |part: &[char]| why.windows(3).any(|shown| shown == part);
                assert!(!secret.windows(3).any(is_told), "{url}: {why:?}");
            }
        }
    }

    #[test]
    fn a_password_that_is_cut_is_to_be_encoded() {
        for url in ["s://u:a/b@h", "s://u:a?b@h", "s://u:a/b@h:1/x?y=z", "s://u:a?b=c@h"] {
            let Err(why) = Url::parse(url) else { panic!("{url}") };
            assert!(why.contains("%2F"), "{url}: {why}");
        }
        for url in ["s:///run/a@b", "s://h/a@b", "s://u:p@h:1/x?ca=/a@b", "s://u:a@b#c@h"] {
            assert!(Url::parse(url).is_ok(), "{url}");
        }
    }

    #[test]
    fn an_address_has_a_port() {
        for (text, host, port) in
            [("h", "h", 9), ("h:1", "h", 1), ("[::1]:2", "::1", 2), ("[::1]", "::1", 9)]
        {
            assert_eq!(Address::parse(text, 9), Ok(Address { host: host.to_owned(), port }));
        }
        for text in ["", ":1", "h:x", "[]:1", "h:65536"] {
            assert!(Address::parse(text, 9).unwrap_err().contains("host:port"), "{text}");
        }
    }
}
