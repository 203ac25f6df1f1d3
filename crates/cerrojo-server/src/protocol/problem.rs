//! Errors, as problem details (RFC 9457).

use std::error::Error as StdError;

use axum::{
    http::{
        HeaderValue, StatusCode,
        header::{CONNECTION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use cerrojo::{Error, ErrorKind};
use serde::Serialize;

use super::answers::{Holder, Waiter};

/// What the client should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Contended,
    Lost,
    Invalid,
    Unauthenticated,
    Forbidden,
    Limit,
    Unavailable,
    Indeterminate,
    Corrupt,
}

impl Kind {
    /// Its name, and its usual status.
    pub(crate) fn describe(self) -> (&'static str, StatusCode) {
        match self {
            Self::Contended => ("contended", StatusCode::CONFLICT),
            Self::Lost => ("lost", StatusCode::GONE),
            Self::Invalid => ("invalid", StatusCode::UNPROCESSABLE_ENTITY),
            Self::Unauthenticated => ("unauthenticated", StatusCode::UNAUTHORIZED),
            Self::Forbidden => ("forbidden", StatusCode::FORBIDDEN),
            Self::Limit => ("limit", StatusCode::TOO_MANY_REQUESTS),
            Self::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
            Self::Indeterminate => ("indeterminate", StatusCode::GATEWAY_TIMEOUT),
            Self::Corrupt => ("corrupt", StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Problem(Box<Details>, Option<RefusedByStore>);

/// Marks an answer `invalid` that came from the store. The fault may be the server's, such as an old password.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefusedByStore;

/// An error. Programs should read `kind`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Problem))]
pub(crate) struct Details {
    title: &'static str,
    status: u16,
    /// For people: what was wrong, and what to do.
    detail: String,
    kind: Kind,
    /// Who has the lock, if the store can tell and the client may look.
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<Holder>,
    /// The earlier waiter that keeps the request out, if the holders would let it in and the client may look.
    #[serde(skip_serializing_if = "Option::is_none")]
    waiter: Option<Waiter>,
    /// An operator has removed this waiter from the queue. Do not ask again by yourself.
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<bool>,
    /// The number of permits that the name is in use with, if the request names another.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(format = Int64))]
    permits: Option<u32>,
    /// The server is stopping. Ask another one, or the same one later.
    #[serde(skip_serializing_if = "Option::is_none")]
    stopping: Option<bool>,
}

impl Problem {
    pub(crate) fn new(kind: Kind, detail: impl Into<String>) -> Self {
        Self::with_status(kind, kind.describe().1, detail.into())
    }

    fn with_status(kind: Kind, status: StatusCode, detail: String) -> Self {
        let (title, status) = (status.canonical_reason().unwrap_or_default(), status.as_u16());
        let (holder, waiter, removed, permits, stopping) = Default::default();
        Self(
            Box::new(Details {
                title,
                status,
                detail,
                kind,
                holder,
                waiter,
                removed,
                permits,
                stopping,
            }),
            None,
        )
    }

    /// A request that cannot be read.
    pub(crate) fn malformed(status: StatusCode, detail: impl Into<String>) -> Self {
        Self::with_status(Kind::Invalid, status, detail.into())
    }

    pub(crate) fn unauthenticated(detail: &str) -> Self {
        Self::new(Kind::Unauthenticated, detail)
    }

    pub(crate) fn forbidden(detail: impl Into<String>) -> Self {
        Self::new(Kind::Forbidden, detail)
    }

    pub(crate) fn limit(detail: String) -> Self {
        Self::new(Kind::Limit, detail)
    }

    pub(crate) fn too_many_connections(max: u32) -> Self {
        let detail =
            format!("too many connections: the limit is {max} (the server's --connections-max)");
        Self::with_status(Kind::Limit, StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    pub(crate) fn stopping() -> Self {
        let mut problem = Self::new(Kind::Unavailable, "the server is stopping: ask again");
        problem.0.stopping = Some(true);
        problem
    }

    pub(crate) fn with_holder(mut self, holder: Option<Holder>) -> Self {
        self.0.holder = holder;
        self
    }

    pub(crate) fn kind(&self) -> Kind {
        self.0.kind
    }

    /// Whether somebody has the lock, and the client may ask again.
    pub(crate) fn is_taken(&self) -> bool {
        self.kind() == Kind::Contended && self.0.removed.is_none()
    }

    pub(crate) fn detail(&self) -> &str {
        &self.0.detail
    }

    pub(crate) fn body(&self) -> String {
        serde_json::to_string(&self.0).unwrap_or_default()
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::Contended => Kind::Contended,
            ErrorKind::Lost => Kind::Lost,
            ErrorKind::Unavailable => Kind::Unavailable,
            ErrorKind::Invalid => Kind::Invalid,
            ErrorKind::Corrupt => Kind::Corrupt,
            _ => Kind::Indeterminate,
        };
        let causes = std::iter::successors(error.source(), |cause| (*cause).source());
        let detail = causes.map(ToString::to_string).fold(error.to_string(), |detail, cause| {
            if detail.contains(&cause) { detail } else { format!("{detail}: {cause}") }
        });
        let Self(mut details, _) =
            Self::new(kind, detail).with_holder(error.holder().map(Holder::from));
        details.waiter = error.waiter().cloned().map(Waiter::from);
        (details.removed, details.permits) =
            (error.is_waiter_removed().then_some(true), error.other_total());
        Self(details, (kind == Kind::Invalid).then_some(RefusedByStore))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::BAD_REQUEST);
        let head = [(CONTENT_TYPE, "application/problem+json")];
        let mut response = (status, head, self.body() + "\n").into_response();
        response.extensions_mut().insert(self.kind());
        if let Some(mark) = self.1 {
            response.extensions_mut().insert(mark);
        }
        let (name, value) = match self.kind() {
            Kind::Limit | Kind::Unavailable => (RETRY_AFTER, "1"),
            Kind::Unauthenticated => (WWW_AUTHENTICATE, "Bearer"),
            _ if status == StatusCode::REQUEST_TIMEOUT => (CONNECTION, "close"),
            _ => return response,
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}
