//! The errors of this store, and their kinds.

use std::{borrow::Cow, sync::Arc, time::Duration};

use zookeeper_client::Error as Driver;

pub(crate) use crate::net::error::CallError;
use crate::{ErrorKind, fence::Stale, net::error::StoreError};

/// The code by which a server refuses an ephemeral node to a session that it alone knows.
const LOCAL_SESSION: i32 = -120;

#[derive(Debug, thiserror::Error)]
pub(super) enum ZkError {
    #[error(transparent)]
    Common(#[from] CallError),
    #[cfg(feature = "zookeeper-tls")]
    #[error(transparent)]
    Pem(#[from] crate::net::tls::Unreadable),
    #[cfg(feature = "zookeeper-tls")]
    #[error("TLS cannot be set up: {0}")]
    Tls(#[source] Driver),
    #[error(
        "this process was forked from one that had already connected to ZooKeeper, and the driver's threads do not \
         survive a fork: fork first and connect afterwards, or start the child with exec"
    )]
    Forked,
    #[error("no session was opened: {0}")]
    Dial(#[source] Driver),
    #[error(
        "the servers close each new connection at once: this machine may have reached maxClientCnxns (60 by default)"
    )]
    TooMany,
    #[error("no session within {0:?}")]
    DialTooSlow(Duration),
    #[error("the call failed: {0}")]
    Call(#[source] Driver),
    #[error(
        "a TTL of {asked:?} is more than the longest session timeout, {granted:?}: use a \
         shorter TTL, or raise maxSessionTimeout (20 times tickTime by default)"
    )]
    TtlTooLong { asked: Duration, granted: Duration },
    #[error(
        "the store below {0} is gone, or was replaced by another store whose tokens cannot be \
         compared with the old ones"
    )]
    AnotherStore(String),
    #[error("`{0}` cannot be written: {1}")]
    Write(String, #[source] Driver),
    #[error(
        "a request of {0} bytes is too large: write less, or raise jute.maxbuffer on all servers"
    )]
    TooLarge(usize),
    #[error(
        "{0} was created by another program, which would not notice a break: only --now \
         (Break::Now) can free this lock"
    )]
    Foreign(String),
    #[error(
        "the waiter {0} belongs to another program or to Cerrojo 0.1.0, and cannot be told to leave: stop that program"
    )]
    ForeignWaiter(String),
    #[error(
        "the lock is broken, and may stay held until its TTL ends or this call is repeated: {0}"
    )]
    OnlyBroken(#[source] Box<Self>),
    /// One failure of several requests.
    #[error("{0}")]
    Shared(Arc<Self>),
}

impl ZkError {
    /// For a call on a lock's session, whose end means a loss.
    pub(super) fn of_session(self) -> Self {
        if self.is_end() { Self::Common(CallError::SessionEnded) } else { self }
    }

    /// Whether the session that was asked is of no further use.
    pub(super) fn is_end(&self) -> bool {
        match self {
            Self::Common(CallError::SessionEnded) => true,
            Self::Shared(error) => error.is_end(),
            // The driver reports an unexpected error when its task has ended with its runtime.
            Self::Call(error) => matches!(
                error,
                Driver::SessionExpired | Driver::ClientClosed | Driver::UnexpectedError(_)
            ),
            _ => false,
        }
    }

    /// Whether the connection has ended before the answer came.
    pub(super) fn is_connection_loss(&self) -> bool {
        matches!(self, Self::Call(error) if is_connection_loss(error))
    }

    /// Whether the servers have certainly not done what was asked for.
    pub(super) fn is_certain(&self) -> bool {
        matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::Invalid | ErrorKind::Corrupt)
    }
}

impl StoreError for ZkError {
    const STORE: &str = "zookeeper";

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Common(error) => error.kind(),
            Self::Forked
            | Self::TtlTooLong { .. }
            | Self::Foreign(_)
            | Self::ForeignWaiter(_)
            | Self::TooLarge(_)
            | Self::Write(..) => ErrorKind::Invalid,
            #[cfg(feature = "zookeeper-tls")]
            Self::Pem(_) | Self::Tls(_) => ErrorKind::Invalid,
            Self::Dial(error) => kind_of_dial(error),
            Self::DialTooSlow(_) | Self::TooMany => ErrorKind::Unavailable,
            Self::Call(error) => kind_of_call(error),
            Self::OnlyBroken(_) => ErrorKind::Indeterminate,
            Self::AnotherStore(_) => ErrorKind::Corrupt,
            Self::Shared(error) => error.kind(),
        }
    }

    fn advice(&self) -> Cow<'static, str> {
        Cow::from(match self {
            Self::Dial(Driver::AuthFailed) => {
                "; the login is refused or missing: check the user and the password"
            }
            Self::Dial(Driver::NoHosts | Driver::Timeout | Driver::ConnectionLoss) => {
                "; check the addresses, and that a majority of the servers is running. Use \
                 zookeepers: for a TLS port, and zookeeper: otherwise"
            }
            Self::DialTooSlow(_) | Self::Common(CallError::NoAnswer(_)) => {
                "; the servers may be stopped, slow or without a majority, or the network may be down"
            }
            Self::Call(Driver::NoAuth) => {
                "; user or password is wrong, or a node's ACL denies access: \
                 docs/backends/zookeeper.md lists the permissions that the user needs"
            }
            Self::Call(Driver::UnexpectedErrorCode(LOCAL_SESSION)) => {
                "; locks need global sessions: with localSessionsEnabled, also set localSessionsUpgradingEnabled=true"
            }
            Self::Call(Driver::Unimplemented) => "; the servers must be ZooKeeper 3.5 or later",
            Self::Call(Driver::InvalidAcl) => {
                "; `acl` needs a login that is missing, or uses a scheme that the servers do not know"
            }
            Self::Shared(error) => return error.advice(),
            Self::OnlyBroken(error) => return error.advice(),
            _ => "",
        })
    }

    fn stale(&self) -> Option<Stale> {
        if let Self::Common(CallError::Stale(stale)) = self { Some(*stale) } else { None }
    }
}

/// The kind of a failure to open a session. No request was sent, so no outcome is unknown.
fn kind_of_dial(error: &Driver) -> ErrorKind {
    match error {
        Driver::AuthFailed | Driver::BadArguments(_) => ErrorKind::Invalid,
        _ => ErrorKind::Unavailable,
    }
}

pub(super) fn is_connection_loss(error: &Driver) -> bool {
    matches!(error, Driver::ConnectionLoss | Driver::Timeout | Driver::Custom(_))
}

/// Only refusals before a transaction are certain: by the leader, a read-only server, or the driver. All other codes
/// leave the outcome unknown, including two that look like refusals. `MarshallingError` can follow the transaction, and
/// a refused login ends the connection with its pending requests.
fn kind_of_call(error: &Driver) -> ErrorKind {
    match error {
        Driver::NoAuth
        | Driver::InvalidAcl
        | Driver::BadArguments(_)
        | Driver::Unimplemented
        | Driver::UnexpectedErrorCode(LOCAL_SESSION) => ErrorKind::Invalid,
        Driver::NoNode
        | Driver::NodeExists
        | Driver::NotEmpty
        | Driver::BadVersion
        | Driver::NoChildrenForEphemerals
        | Driver::SessionMoved
        | Driver::NotReadOnly
        | Driver::QuotaExceeded
        | Driver::Throttled => ErrorKind::Unavailable,
        _ => ErrorKind::Indeterminate,
    }
}

/// Whether the servers have certainly not done what they were asked for.
pub(super) fn is_refusal(error: &Driver) -> bool {
    kind_of_call(error) != ErrorKind::Indeterminate
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_certainly_refused_was_not_done() {
        let refused = [
            Driver::NoNode,
            Driver::NodeExists,
            Driver::NotEmpty,
            Driver::BadVersion,
            Driver::NoChildrenForEphemerals,
            Driver::SessionMoved,
            Driver::NotReadOnly,
            Driver::QuotaExceeded,
            Driver::Throttled,
        ];
        let invalid = [
            Driver::NoAuth,
            Driver::InvalidAcl,
            Driver::BadArguments(&"path"),
            Driver::Unimplemented,
            Driver::UnexpectedErrorCode(LOCAL_SESSION),
        ];
        let [system_error, runtime_inconsistency, operation_timeout, request_timeout] =
            [-1, -2, -7, -122].map(Driver::UnexpectedErrorCode);
        let unknown = [
            Driver::ConnectionLoss,
            Driver::Timeout,
            Driver::SessionExpired,
            Driver::ClientClosed,
            Driver::AuthFailed,
            Driver::MarshallingError,
            Driver::UnexpectedError(String::new()),
            Driver::RuntimeInconsistent,
            system_error,
            runtime_inconsistency,
            operation_timeout,
            request_timeout,
        ];
        let all = [
            (&refused[..], ErrorKind::Unavailable),
            (&invalid, ErrorKind::Invalid),
            (&unknown, ErrorKind::Indeterminate),
        ];
        for (errors, kind) in all {
            for error in errors {
                let call = ZkError::Call(error.clone());
                assert_eq!(call.kind(), kind, "{error:?}");
                assert_eq!(call.is_certain(), kind != ErrorKind::Indeterminate, "{error:?}");
            }
        }
        let silent = ZkError::from(CallError::NoAnswer(Duration::ZERO));
        assert_eq!(silent.kind(), ErrorKind::Indeterminate);
        assert_eq!(ZkError::Dial(Driver::NoHosts).kind(), ErrorKind::Unavailable);
    }

    #[test]
    fn the_end_of_a_session_is_a_loss_for_its_locks() {
        for error in [Driver::SessionExpired, Driver::ClientClosed] {
            assert_eq!(ZkError::Call(error).of_session().kind(), ErrorKind::Lost);
        }
        let lost = ZkError::Call(Driver::ConnectionLoss).of_session();
        assert_eq!(lost.kind(), ErrorKind::Indeterminate);
    }

    #[test]
    fn a_message_names_the_servers_and_what_to_do() {
        let error = ZkError::Call(Driver::NoAuth).at("a:1,b:2");
        assert!(
            error.to_string().starts_with("zookeeper at a:1,b:2: the call failed: "),
            "{error}"
        );
        assert!(error.to_string().contains("password is wrong"), "{error}");
        let (asked, granted) = (Duration::from_secs(300), Duration::from_secs(40));
        let error = ZkError::TtlTooLong { asked, granted }.at("a:1");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains("maxSessionTimeout"), "{error}");
    }
}
