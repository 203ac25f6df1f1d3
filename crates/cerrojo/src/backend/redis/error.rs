//! The errors of this store, and their kinds.

use std::{borrow::Cow, error::Error as StdError, io, sync::Arc, time::Duration};

use redis::ErrorKind as Driver;

pub(crate) use crate::net::error::CallError;
use crate::{
    ErrorKind, LockName,
    net::{error::StoreError, tls::Unreadable, url::Address},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum RedisError {
    #[error(transparent)]
    Common(#[from] CallError),
    #[error(transparent)]
    Certificate(#[from] Unreadable),
    #[error("`ca`, `cert` and `key` cannot be used together: {0}")]
    Tls(#[source] rustls::Error),
    #[error("cannot connect")]
    Dial(#[source] redis::RedisError),
    /// An error of a server that the URL does not name, or of one among several.
    #[error("{what} {endpoint}: {error}")]
    Elsewhere {
        what: &'static str,
        endpoint: String,
        #[source]
        error: Box<RedisError>,
    },
    #[error("no Sentinel knows a master of that name: use the name from `sentinel monitor`")]
    Unmonitored,
    /// Why there was no connection a moment ago.
    #[error(transparent)]
    BackingOff(Arc<RedisError>),
    #[error("the server did not answer an earlier call; reconnecting")]
    Silent,
    #[error("all connections that wait for replicas were busy for {0:?}")]
    Busy(Duration),
    #[error("the call failed")]
    Call(#[source] redis::RedisError),
    #[error("the lease could not be ended: it was renewed during each of {0} attempts")]
    KeptChanging(u32),
    #[error("it is unknown whether replicas have the grant: {0}")]
    WaitFailed(#[source] Box<RedisError>),
    #[error("{held} of {wanted} replicas have acknowledged the grant, so the lock was released")]
    Replicas { held: i64, wanted: usize },
    #[error(
        "`{0}` has braces: on a cluster with another library's `format`, they would change \
         the hash slot; use a name without braces"
    )]
    Braces(LockName),
    #[error("the server is a replica and cannot grant locks: name the master, or use Sentinel")]
    Replica,
    #[error("the server is a node of a cluster: Redlock needs independent servers")]
    Shard,
    #[error("this is the same server as {0}: Redlock needs different servers")]
    Duplicate(String),
    #[error(
        "the server does not report its identity, so a restart would not be noticed: allow the user to run INFO"
    )]
    Anonymous,
}

impl RedisError {
    /// Adds the address of a server that a Sentinel or a cluster has named.
    pub(super) fn elsewhere(self, what: &'static str, address: &Address) -> Self {
        Self::Elsewhere { what, endpoint: address.without_brackets(), error: Box::new(self) }
    }

    /// Whether the server's memory is full.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Call(error) if code(error) == "OOM")
    }

    /// Whether the connection is of no further use.
    pub(crate) fn ends_connection(&self) -> bool {
        match self {
            // A server that has become a replica: another one is the master now.
            Self::Call(error) => {
                error.is_io_error() || code(error) == "READONLY" || is_garbled(error)
            }
            _ => false,
        }
    }
}

impl StoreError for RedisError {
    const STORE: &str = "redis";

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Common(error) => error.kind(),
            Self::Certificate(_)
            | Self::Tls(_)
            | Self::Braces(_)
            | Self::Shard
            | Self::Duplicate(_)
            | Self::Anonymous => ErrorKind::Invalid,
            Self::Dial(error) => kind_of_dial(error),
            Self::BackingOff(error) => error.kind(),
            Self::Elsewhere { error, .. } => error.kind(),
            Self::Replica
            | Self::Unmonitored
            | Self::Silent
            | Self::Busy(_)
            | Self::KeptChanging(_)
            | Self::Replicas { .. } => ErrorKind::Unavailable,
            Self::Call(error) => kind_of_call(error),
            Self::WaitFailed(error) if error.kind() == ErrorKind::Invalid => ErrorKind::Invalid,
            Self::WaitFailed(_) => ErrorKind::Indeterminate,
        }
    }

    fn advice(&self) -> Cow<'static, str> {
        Cow::from(match self {
            Self::Dial(error) => {
                format!(": {}{}", described(error), advice_for_dial(error))
            }
            Self::Call(error) => format!(": {}{}", described(error), advice(error)),
            Self::BackingOff(error) => return error.advice(),
            Self::Elsewhere { error, .. } => return error.advice(),
            Self::WaitFailed(error) => return error.advice(),

            Self::Common(CallError::DialTooSlow(_)) => NO_HANDSHAKE.to_owned(),
            Self::Common(CallError::NoAnswer(_)) => {
                "; the server may be stopped or slow, or the network may be down".to_owned()
            }
            _ => String::new(),
        })
    }

    fn is_replica(&self) -> bool {
        match self {
            Self::Replica => true,
            Self::BackingOff(error) => error.is_replica(),
            _ => false,
        }
    }
}

/// Why a server may not answer the handshake.
const NO_HANDSHAKE: &str =
    "; the server may be stopped or slow, the network may be down, or only one side uses TLS";

/// Answers of a server that has done nothing, and may do it later.
const LATER: [&str; 12] = [
    "READONLY",
    "OOM",
    "LOADING",
    "MASTERDOWN",
    "CLUSTERDOWN",
    "MOVED",
    "ASK",
    "TRYAGAIN",
    "BUSY",
    "NOREPLICAS",
    "MISCONF",
    "NOSCRIPT",
];
/// Answers of a server that will never do it.
const NEVER: [&str; 6] = ["NOAUTH", "WRONGPASS", "NOPERM", "WRONGTYPE", "CROSSSLOT", "DENIED"];

fn kind_of_dial(error: &redis::RedisError) -> ErrorKind {
    let may_pass = error.is_io_error()
        || LATER.contains(&code(error))
        || has_too_many_clients(error)
        || error.kind() == Driver::ClusterConnectionNotFound;
    let is_odd = is_garbled(error) || is_tls_error(error);
    if may_pass && !is_odd { ErrorKind::Unavailable } else { ErrorKind::Invalid }
}

/// Whether the server certainly did nothing.
pub(super) fn was_refused(error: &redis::RedisError) -> bool {
    kind_of_call(error) != ErrorKind::Indeterminate
}

fn kind_of_call(error: &redis::RedisError) -> ErrorKind {
    match code(error) {
        code if LATER.contains(&code) => ErrorKind::Unavailable,
        code if NEVER.contains(&code) || lacks_rights(error) => ErrorKind::Invalid,
        _ if error.kind() == Driver::ClusterConnectionNotFound => ErrorKind::Unavailable,
        _ => ErrorKind::Indeterminate,
    }
}

/// The error code. Up to Redis 6.2, the code of a command in a script is inside the text:
/// `ERR Error running script (...): @user_script: 1: -OOM command ...`.
fn code(error: &redis::RedisError) -> &str {
    let text = error.detail().filter(|text| text.starts_with("Error running script"));
    let inner = text.and_then(|text| {
        let mut codes = LATER.iter().chain(&NEVER);
        let is_there =
            |code: &str| [": -", ": "].iter().any(|mark| text.contains(&format!("{mark}{code} ")));
        codes.find(|code| is_there(code))
    });
    inner.copied().or(error.code()).unwrap_or_default()
}

/// Whether the server refuses for good, as for a missing right or an unknown command.
pub(super) fn refuses(error: &redis::RedisError) -> bool {
    error.code().is_some_and(|code| !["LOADING", "BUSY", "TRYAGAIN"].contains(&code))
}

fn has_too_many_clients(error: &redis::RedisError) -> bool {
    described(error).contains("max number of clients")
}

/// Whether the peer speaks another protocol.
fn is_garbled(error: &redis::RedisError) -> bool {
    error.kind() == Driver::Parse
}

/// Whether TLS failed: a wrong authority, a missing certificate, or no TLS at all.
fn is_tls_error(error: &redis::RedisError) -> bool {
    let cause = io_error(error).and_then(io::Error::get_ref);
    cause.is_some_and(|cause| cause.is::<rustls::Error>())
}

/// Whether the peer accepted the connection and then closed it.
pub(super) fn was_closed_by_peer(error: &redis::RedisError) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let kind = io_error(error).map(io::Error::kind);
    matches!(kind, Some(BrokenPipe | ConnectionReset | UnexpectedEof))
}

fn io_error(error: &redis::RedisError) -> Option<&io::Error> {
    type Shared = Arc<dyn StdError + Send + Sync>;
    error.source()?.downcast_ref::<Shared>()?.downcast_ref()
}

/// The texts with which servers deny a command inside a script, without an error code: up to Redis 7.0, and since then.
const DENIED_IN_SCRIPT: [&str; 2] = ["The user executing the script", "ACL failure in script"];

fn lacks_rights(error: &redis::RedisError) -> bool {
    let text = described(error);
    code(error) == "NOPERM" || DENIED_IN_SCRIPT.iter().any(|denied| text.contains(denied))
}

/// Whether the server's configuration has renamed or removed EVAL or EVALSHA.
fn lacks_scripts(error: &redis::RedisError) -> bool {
    let text = described(error);
    text.contains("unknown command") && text.contains("EVAL")
}

/// The error's text on one line.
fn described(error: &redis::RedisError) -> String {
    error.to_string().lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

fn advice_for_dial(error: &redis::RedisError) -> &'static str {
    match error {
        error if error.is_timeout() => NO_HANDSHAKE,
        error if was_closed_by_peer(error) => {
            "; the server closed the connection: it may need TLS (rediss:), or may have reached `maxclients`"
        }
        error => advice(error),
    }
}

fn advice(error: &redis::RedisError) -> &'static str {
    match code(error) {
        "READONLY" => "; the server is a replica: name the master, or use Sentinel",
        "OOM" => "; the server's memory is full: give it more, and never let it evict locks",
        "NOAUTH" | "WRONGPASS" => "; user or password is wrong",
        "WRONGTYPE" => "; the key holds data that is not a lock: choose another name or prefix",
        "LOADING" => "; the server is starting",
        "MOVED" => "; another node of the cluster has this lock: use a redis+cluster: URL",
        _ if lacks_scripts(error) => "; the server must support EVAL and EVALSHA",
        "MISCONF" => {
            "; the server refuses writes because it cannot save its data: see its log, or set \
             `stop-writes-on-bgsave-error no`"
        }
        "NOREPLICAS" => {
            "; the server refuses writes while it has fewer replicas than `min-replicas-to-write`"
        }
        "DENIED" => {
            "; the server accepts only local connections: give its user a password, or change `protected-mode`"
        }
        _ if has_too_many_clients(error) => {
            "; the server has reached `maxclients`: raise that limit, or close some connections"
        }
        _ if lacks_rights(error) => {
            "; docs/backends/redis.md lists the permissions that the user needs"
        }
        _ if is_garbled(error) => "; this is not a Redis server: check the host and port",
        _ if is_tls_error(error) && described(error).contains("not valid for name") => {
            "; the server's certificate is for other names: connect with one of those"
        }
        _ if is_tls_error(error) => {
            "; TLS failed: check that `ca`, `cert` and `key` match the server"
        }
        _ if error.kind() == Driver::AuthenticationFailed => "; user or password is wrong",
        _ if error.kind() == Driver::RESP3NotSupported => "; the server must be Redis 6.2 or later",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(code: &str) -> redis::RedisError {
        redis::make_extension_error(code.to_owned(), Some("why".to_owned()))
    }

    #[test]
    fn an_old_server_is_told_the_oldest_version_that_works() {
        let error = RedisError::Dial((Driver::RESP3NotSupported, "no HELLO").into());
        let message = error.message("h:1");
        assert!(message.contains("Redis 6.2 or later"), "{message}");
    }

    #[test]
    fn a_refused_call_was_not_done() {
        for code in LATER {
            assert_eq!(RedisError::Call(answer(code)).kind(), ErrorKind::Unavailable, "{code}");
        }
        for code in NEVER {
            assert_eq!(RedisError::Call(answer(code)).kind(), ErrorKind::Invalid, "{code}");
        }
    }

    #[test]
    fn a_right_that_is_missing_inside_of_a_script_is_told_by_every_version() {
        let text = [
            "The user executing the script can't run this command or subcommand script: f, on @user_script:7.",
            "ACL failure in script: User reader has no permissions to run the 'set' command",
        ];
        for text in text {
            let error = redis::make_extension_error("ERR".to_owned(), Some(text.to_owned()));
            let error = RedisError::Call(error);
            assert_eq!(error.kind(), ErrorKind::Invalid, "{text}");
            assert!(error.message("h:1").contains("docs/backends/redis.md"), "{text}");
        }
    }

    #[test]
    fn a_refusal_inside_a_script_is_recognised_on_older_versions_too() {
        let in_script = "Error running script (call to f_61): @user_script:1: ";
        for (text, wanted, word) in [
            ("@user_script: 1: -OOM command not allowed", ErrorKind::Unavailable, "memory"),
            ("@user_script: 1: -READONLY You can't write", ErrorKind::Unavailable, "replica"),
            ("WRONGTYPE Operation against a key", ErrorKind::Invalid, "another name"),
        ] {
            let text = format!("{in_script}{text}");
            let error = redis::make_extension_error("ERR".to_owned(), Some(text));
            let error = RedisError::Call(error);
            assert_eq!(error.kind(), wanted, "{error:?}");
            assert!(error.message("h:1").contains(word), "{}", error.message("h:1"));
        }
    }

    /// A server that refuses to wait has granted before.
    #[test]
    fn a_grant_that_nobody_waited_for_is_unknown() {
        for code in LATER {
            let error = RedisError::WaitFailed(Box::new(RedisError::Call(answer(code))));
            assert_eq!(error.kind(), ErrorKind::Indeterminate, "{code}");
        }
    }

    #[test]
    fn an_interrupted_call_is_unknown_unless_nothing_was_sent() {
        let cut = || redis::RedisError::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(RedisError::Call(cut()).kind(), ErrorKind::Indeterminate);
        assert!(RedisError::Call(cut()).ends_connection());
        assert_eq!(RedisError::Dial(cut()).kind(), ErrorKind::Unavailable);
        let silent = RedisError::from(CallError::NoAnswer(Duration::ZERO));
        assert_eq!(silent.kind(), ErrorKind::Indeterminate);
        assert_eq!(RedisError::Call(answer("ERR")).kind(), ErrorKind::Indeterminate);
    }

    #[test]
    fn a_message_names_the_server_and_what_to_do() {
        let error = RedisError::Call(answer("OOM")).at("h:1");
        assert!(error.to_string().starts_with("redis at h:1: the call failed: "), "{error}");
        assert!(error.to_string().contains("never let it evict"), "{error}");
    }
}
