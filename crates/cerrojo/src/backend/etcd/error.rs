//! The errors of this store, and their kinds.

use std::{borrow::Cow, error::Error as StdError, io, sync::Arc};

use tonic::{Code, Status};

pub(crate) use crate::net::error::CallError;
use crate::{
    ErrorKind, LockName,
    fence::Stale,
    net::{error::StoreError, tls::Unreadable},
};

#[derive(Debug, thiserror::Error)]
pub(super) enum EtcdError {
    #[error(transparent)]
    Common(#[from] CallError),
    #[error(transparent)]
    Pem(#[from] Unreadable),
    #[error("TLS cannot be set up: {0}")]
    Tls(#[source] rustls::Error),
    #[error("cannot connect to {endpoint}: {}", with_causes(&**error))]
    Dial {
        endpoint: String,
        #[source]
        error: Box<dyn StdError + Send + Sync>,
    },
    #[error("{0} uses TLS: the URL has to begin with `etcds://`")]
    SpeaksTls(String),
    #[error("cannot connect to {endpoint}: {error}")]
    Handshake {
        endpoint: String,
        #[source]
        error: Box<EtcdError>,
    },
    /// One failure of several requests.
    #[error(transparent)]
    Shared(Arc<EtcdError>),
    /// The connection had ended before.
    #[error("the connection has ended")]
    NotSent,
    /// An error from a member.
    #[error("{}", .0.message())]
    Refused(Status),
    /// The text of the status itself is a debug dump of its causes, so it is neither shown nor a source.
    #[error("the connection broke: {}", with_causes(.0.source().unwrap_or(.0)))]
    Broken(Status),
    #[error("the cluster's leader keeps changing")]
    Leaders,
    #[error(
        "this address now leads to another store, for example after a restore from a \
         snapshot. Its tokens cannot be compared with the old ones: connect again"
    )]
    AnotherStore,
    #[error(
        "`{0}` is held by another program, which would not notice a break: only --now (Break::Now) can free this lock"
    )]
    NotOurs(LockName),
    #[error(
        "this waiter for `{0}` belongs to another program or to Cerrojo 0.1.0, and cannot be told to leave: stop that program"
    )]
    ForeignWaiter(LockName),
    #[error(
        "the lock is broken, and may stay held until its TTL ends or this call is repeated: {0}"
    )]
    OnlyBroken(#[source] Box<Self>),
}

/// The message with all its causes.
fn with_causes(error: &(dyn StdError + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let mut texts: Vec<_> = causes.map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}

/// A status with a local cause did not come from a member.
impl From<Status> for EtcdError {
    fn from(status: Status) -> Self {
        match status.source() {
            Some(cause) if cause.is::<NotSent>() => Self::NotSent,
            Some(_) => Self::Broken(status),
            None => Self::Refused(status),
        }
    }
}

/// The request did not leave.
#[derive(Debug, thiserror::Error)]
#[error("the request was not sent")]
pub(super) struct NotSent;

/// The prefix of etcd's own errors. A proxy may use the same codes even after the request was executed.
const OF_ETCD: &str = "etcdserver: ";
/// The errors of a member without a leader: nothing was done.
const NO_LEADER: [&str; 2] = ["etcdserver: no leader", "etcdserver: leader changed"];
/// Temporary refusals: nothing was done.
const NOT_NOW: [&str; 2] = ["etcdserver: too many requests", "etcdserver: not capable"];
/// A member checks its quota after the write, so the outcome is unknown.
const NO_ROOM: &str = "etcdserver: mvcc: database space exceeded";
/// The request is larger than etcd writes at once.
const TOO_MUCH: &str = "etcdserver: request is too large";
/// The request is larger than a server reads. A proxy also says this of answers, but no answer to a write is so long.
const TOO_LARGE: &str = "grpc: received message larger than max";
/// The client's error for an answer that is too long.
const TOO_LONG: &str = "decoded message length too large";
/// The authentication token has expired, or the users have changed.
const OLD_TOKEN: [&str; 2] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old"];

impl EtcdError {
    /// Whether nothing was done, and may be done over another connection.
    pub(super) fn needs_another_member(&self) -> bool {
        match self {
            Self::NotSent => true,
            Self::Refused(status) => {
                NO_LEADER.contains(&status.message()) || OLD_TOKEN.contains(&status.message())
            }
            _ => false,
        }
    }

    /// Whether the request itself was refused, so that nothing of it was done.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_)) && self.kind() != ErrorKind::Indeterminate
    }

    /// Whether the answer was too long.
    pub(super) fn is_answer_too_long(&self) -> bool {
        let is_too_long = |text: &str| text.contains(TOO_LONG) || text.starts_with(TOO_LARGE);
        matches!(self, Self::Refused(status) if is_too_long(status.message()))
    }

    /// Whether `etcd grpc-proxy` has broken off a stream at the end of its requests.
    pub(super) fn is_from_proxy(&self) -> bool {
        matches!(self, Self::Refused(status) if status.message() == "context canceled")
    }

    /// Whether the other side has ended the connection.
    pub(super) fn is_disconnect(&self) -> bool {
        matches!(self, Self::NotSent | Self::Broken(_))
    }

    /// Whether the database is full. The request may have been done, but cannot be done later.
    pub(super) fn is_database_full(&self) -> bool {
        match self {
            Self::Shared(error) => error.is_database_full(),
            Self::Refused(status) => status.message() == NO_ROOM,
            _ => false,
        }
    }

    /// Whether the request may yet be done.
    pub(super) fn may_come_late(&self) -> bool {
        self.kind() == ErrorKind::Indeterminate && !self.is_database_full()
    }
}

impl StoreError for EtcdError {
    const STORE: &str = "etcd";

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Common(error) => error.kind(),
            Self::Pem(_)
            | Self::Tls(_)
            | Self::SpeaksTls(_)
            | Self::NotOurs(_)
            | Self::ForeignWaiter(_) => ErrorKind::Invalid,
            Self::Dial { error, .. } if tls_error(&**error).is_some() => ErrorKind::Invalid,
            Self::Dial { .. } | Self::Handshake { .. } | Self::NotSent | Self::Leaders => {
                ErrorKind::Unavailable
            }
            Self::Shared(error) => error.kind(),
            Self::Refused(status) => kind_of(status),
            Self::Broken(_) | Self::OnlyBroken(_) => ErrorKind::Indeterminate,
            Self::AnotherStore => ErrorKind::Corrupt,
        }
    }

    fn advice(&self) -> Cow<'static, str> {
        Cow::from(match self {
            Self::Shared(error) => return error.advice(),
            Self::Handshake { error, .. } | Self::OnlyBroken(error) => return error.advice(),
            Self::Dial { error, .. } => match tls_error(&**error) {
                Some(rustls::Error::InvalidMessage(_)) => {
                    "; the server does not use TLS on this port: the URL has to begin with `etcd://`"
                }
                Some(_) => "; check that `ca`, `cert` and `key` match the server",
                None if is_eof(&**error) => {
                    "; if the server does not use TLS on this port, the URL has to begin with `etcd://`"
                }
                None => "",
            },
            Self::Common(CallError::DialTooSlow(_)) => {
                "; the server may be stopped or slow, the network may be down, or only one side uses TLS"
            }
            Self::Common(CallError::NoAnswer(_)) => {
                "; the server may be stopped or slow, or the network may be down"
            }
            Self::Refused(status) => advice(status),
            _ => "",
        })
    }

    fn stale(&self) -> Option<Stale> {
        if let Self::Common(CallError::Stale(stale)) = self { Some(*stale) } else { None }
    }
}

/// All that is not certainly "nothing was done" is unknown.
fn kind_of(status: &Status) -> ErrorKind {
    let text = status.message();
    match status.code() {
        // The request was not admitted.
        Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented => ErrorKind::Invalid,
        _ if text.starts_with(TOO_LARGE) => ErrorKind::Invalid,
        _ if !text.starts_with(OF_ETCD) => ErrorKind::Indeterminate,
        // Only a lease can be "not found".
        Code::NotFound => ErrorKind::Lost,
        // Checked before anything is done.
        Code::InvalidArgument | Code::FailedPrecondition => ErrorKind::Invalid,
        Code::OutOfRange => ErrorKind::Unavailable,
        _ if NO_LEADER.contains(&text) || NOT_NOW.contains(&text) => ErrorKind::Unavailable,
        _ => ErrorKind::Indeterminate,
    }
}

fn advice(status: &Status) -> &'static str {
    match (status.code(), status.message()) {
        (Code::PermissionDenied, _) => {
            "; docs/backends/etcd.md lists the permissions that the user needs"
        }
        (_, "etcdserver: user name is empty") => "; the server requires a user and a password",
        (_, "etcdserver: authentication is not enabled") => {
            "; remove the user and the password from the URL"
        }
        (_, text) if text == TOO_MUCH || text.starts_with(TOO_LARGE) => {
            "; the limit for one request is the server's `--max-request-bytes`, 1.5 MB by default"
        }
        (_, NO_ROOM) => "; compact and defragment the database, then disarm the alarm",
        (_, "etcdserver: no leader") => "; too few members of the cluster can reach each other",
        (Code::Unimplemented, _) => "; the server must be etcd 3.4 or later",
        _ => "",
    }
}

/// The TLS error, if any: a wrong authority, a missing certificate, or no TLS at all.
fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    error.downcast_ref().or_else(|| inner?.downcast_ref())
}

/// Whether the server closed the connection during the handshake. It also does that while it shuts down.
fn is_eof(error: &(dyn StdError + 'static)) -> bool {
    let error = error.downcast_ref::<io::Error>();
    // A server that does not understand the handshake closes or resets the connection.
    let hung_up = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
    error.is_some_and(|error| hung_up.contains(&error.kind()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: Code, message: &str) -> EtcdError {
        Status::new(code, message).into()
    }

    #[test]
    fn a_refused_call_was_not_done() {
        let cases = [
            (Code::NotFound, "etcdserver: requested lease not found", ErrorKind::Lost),
            (Code::Unavailable, "etcdserver: no leader", ErrorKind::Unavailable),
            (Code::ResourceExhausted, "etcdserver: too many requests", ErrorKind::Unavailable),
            (Code::PermissionDenied, "etcdserver: permission denied", ErrorKind::Invalid),
            (
                Code::ResourceExhausted,
                "grpc: received message larger than max (9 vs. 8)",
                ErrorKind::Invalid,
            ),
        ];
        for (code, message, kind) in cases {
            assert_eq!(refused(code, message).kind(), kind, "{message}");
        }
    }

    #[test]
    fn a_call_that_may_have_been_done_is_unknown() {
        let cases = [
            (Code::ResourceExhausted, NO_ROOM),
            (Code::Unavailable, "etcdserver: server stopped"),
            (Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost"),
            (Code::DataLoss, "etcdserver: corrupt cluster"),
            (Code::Unknown, "raft: stopped"),
            // Of the answer, on this side or at a proxy.
            (Code::ResourceExhausted, "grpc: trying to send message larger than max (9 vs. 8)"),
            (Code::OutOfRange, "Error, decoded message length too large"),
            // Of balancers.
            (Code::Unavailable, "upstream connect error or disconnect/reset before headers"),
            (Code::FailedPrecondition, "no healthy upstream"),
            (Code::NotFound, "no route"),
        ];
        for (code, message) in cases {
            let error = refused(code, message);
            assert_eq!(error.kind(), ErrorKind::Indeterminate, "{message}");
            assert!(!error.needs_another_member() && !error.is_refusal(), "{message}");
            assert_eq!(error.may_come_late(), message != NO_ROOM, "{message}");
        }
    }

    #[test]
    fn an_abandoned_call_may_still_be_done() {
        let timed_out = refused(Code::Unavailable, "etcdserver: request timed out");
        assert_eq!(timed_out.kind(), ErrorKind::Indeterminate);
        assert!(!timed_out.needs_another_member());
    }

    #[test]
    fn an_unsent_call_differs_from_an_interrupted_one() {
        let not_sent: EtcdError = Status::from_error(Box::new(NotSent)).into();
        assert!(not_sent.needs_another_member());
        let broken: EtcdError = Status::from_error("cut".into()).into();
        assert_eq!(
            (broken.kind(), broken.needs_another_member()),
            (ErrorKind::Indeterminate, false)
        );
        assert_eq!(broken.to_string(), "the connection broke: cut");
        assert!(broken.at("h:1").source().is_none());
    }

    #[test]
    fn a_message_names_the_cluster_and_what_to_do() {
        let error = refused(Code::PermissionDenied, "etcdserver: permission denied").at("h:1");
        let wanted = "etcd at h:1: etcdserver: permission denied; docs/backends/etcd.md";
        assert!(error.to_string().starts_with(wanted), "{error}");
    }
}
