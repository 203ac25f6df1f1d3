//! What can go wrong between this process and a server.

use std::{borrow::Cow, error::Error as StdError, time::Duration};

use hyper::StatusCode;

use super::wire::Problem;
use crate::{
    Error, ErrorKind, LockName,
    net::{error::StoreError, tls::Unreadable},
    spi::not_held,
};

type Cause = Box<dyn StdError + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("{0}")]
    Config(String),
    #[error(transparent)]
    File(#[from] Unreadable),
    #[error("TLS failed: {0}")]
    Tls(rustls::Error),
    /// Nothing was sent.
    #[error("cannot connect: {}", root(&**.0))]
    Dial(Cause),
    #[error("the connection failed: {}", root(&**.0))]
    Broken(Cause),
    #[error("no answer within {0:.1?}")]
    Silent(Duration),
    /// Only for an acquisition. The store may be slow, or this server cut off from it.
    #[error("it has no answer from its store")]
    PutOff,
    /// From a proxy, or another program at this address.
    #[error("the answer, with status {0}, is not from `cerrojo serve`")]
    Foreign(StatusCode),
    #[error("{}", .0.detail)]
    Refused(Box<Problem>),
}

/// An error, and the server that it is about.
#[derive(Debug)]
pub(super) struct Failed {
    pub(super) error: HttpError,
    pub(super) server: String,
    /// Whether another request of the same call may have taken effect, or may still do so.
    pub(super) has_strays: bool,
}

impl Failed {
    pub(super) fn at(server: &str, error: HttpError) -> Self {
        Self { error, server: server.to_owned(), has_strays: false }
    }

    pub(super) fn with_strays(self, has_strays: bool) -> Self {
        Self { has_strays, ..self }
    }
}

impl From<Failed> for Error {
    fn from(Failed { error, server, has_strays }: Failed) -> Self {
        match error.kind() {
            // `Unavailable` would say that nothing was done.
            ErrorKind::Unavailable if has_strays => {
                Self::new(ErrorKind::Indeterminate, error.message(&server))
            }
            _ => error.at(&server),
        }
    }
}

impl HttpError {
    /// For a request that failed before its answer began.
    pub(super) fn of_request(error: hyper_util::client::legacy::Error) -> Self {
        match tls_error(&error) {
            Some(error) => Self::Tls(error.clone()),
            None if error.is_connect() => Self::Dial(error.into()),
            None => Self::Broken(error.into()),
        }
    }

    pub(super) fn is_unknown_path(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.status == StatusCode::NOT_FOUND)
    }

    /// Whether the request may succeed at another server, on a new connection, or with new credentials.
    pub(super) fn blames_server(&self) -> bool {
        match self {
            Self::Refused(problem) => {
                problem.error_kind().may_pass() || problem.kind == "unauthenticated"
            }
            _ => true,
        }
    }

    /// Whether a server cannot serve, and a balancer at the same address may have one that can.
    pub(super) fn may_be_one_of_several(&self) -> bool {
        match self {
            Self::Refused(problem) => problem.error_kind().may_pass() && problem.kind != "limit",
            Self::Foreign(status) => status.is_server_error(),
            _ => false,
        }
    }
}

impl StoreError for HttpError {
    const STORE: &str = "the lock server";

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(_) | Self::File(_) | Self::Tls(_) => ErrorKind::Invalid,
            Self::Dial(_) => ErrorKind::Unavailable,
            Self::Broken(_) | Self::Silent(_) | Self::PutOff | Self::Foreign(_) => {
                ErrorKind::Indeterminate
            }
            Self::Refused(problem) => problem.error_kind(),
        }
    }

    /// The first request changes nothing.
    fn kind_at_first(&self) -> ErrorKind {
        match (self, self.kind()) {
            (Self::Foreign(status), _) if !status.is_server_error() => ErrorKind::Invalid,
            (_, ErrorKind::Indeterminate) => ErrorKind::Unavailable,
            (_, kind) => kind,
        }
    }

    fn advice(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Dial(_) => "; is `cerrojo serve` running there?",
            Self::Tls(_) => "; check http:// or https://, and the options ca, cert and key",
            Self::Broken(cause)
                if root(&**cause).downcast_ref().is_some_and(hyper::Error::is_parse) =>
            {
                "; check the port, and http:// or https://"
            }
            Self::Foreign(status) if status.is_server_error() => {
                "; a proxy in front of it may have no server that answers"
            }
            Self::Foreign(_) => "; check the port, the path, and http:// or https://",
            Self::Refused(problem) if problem.kind == "unauthenticated" => {
                "; the URL takes a bearer token as ://:BEARER@host or as ?token_file=FILE"
            }
            Self::Refused(problem) if problem.lacks_shares() => {
                "; it does not know readers and permits: upgrade `cerrojo serve`"
            }
            Self::Refused(problem) if problem.detail.contains("unknown field `waiter`") => {
                "; it cannot remove a waiter: upgrade `cerrojo serve`"
            }
            _ if self.is_unknown_path() => {
                "; check the path in the URL, or upgrade `cerrojo serve`"
            }
            _ => "",
        })
    }
}

/// The error for an answer that says nothing of shares, although the call needs them.
pub(super) fn lacks_shares(name: &LockName) -> Error {
    let message = format!(
        "the lock server does not know readers and permits, which this call on `{name}` needs: upgrade `cerrojo serve`"
    );
    Error::new(ErrorKind::Invalid, message)
}

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    // The source of an I/O error skips the error that it wraps.
    std::iter::successors(Some(error), |error| match error.downcast_ref::<std::io::Error>() {
        Some(io) => io.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => (*error).source(),
    })
}

fn root<'a>(error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    causes(error).last().unwrap_or(error)
}

fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// A loss reads the same as on every store.
pub(super) fn lost_or(failed: Failed, name: &LockName) -> Error {
    match Error::from(failed) {
        error if error.kind() == ErrorKind::Lost => not_held(name),
        error => error,
    }
}
