//! Accesses to a resource, which only the user's code can record.

use std::fmt::Display;

use super::file::{Fields, OpenCall};
use crate::values::presented::PresentedToken;

/// An access that is about to be sent. Hand it to [`Recorder::begin`](super::Recorder::begin). Values are compared as text.
#[must_use]
#[derive(Clone, Debug)]
pub struct Access {
    pub(super) op: &'static str,
    pub(super) fields: Fields,
}

impl Access {
    /// A read of `resource`.
    pub fn read(resource: &str) -> Self {
        Self { op: "read", fields: Fields::named(resource) }
    }

    /// A write of `value` to `resource`.
    pub fn write(resource: &str, value: impl Display) -> Self {
        let fields = Fields { value: Some(value.to_string()), ..Fields::named(resource) };
        Self { op: "write", fields }
    }

    /// An addition of `text` to the end of `resource`.
    pub fn append(resource: &str, text: impl Display) -> Self {
        Self { op: "append", ..Self::write(resource, text) }
    }

    /// The token that it presents.
    pub fn token(mut self, token: impl Into<PresentedToken>) -> Self {
        self.fields.token = Some(token.into().to_string());
        self
    }

    /// The value from which the written one was computed. Without it, the judge cannot see a lost update.
    pub fn replaces(mut self, value: impl Display) -> Self {
        self.fields.replaces = Some(value.to_string());
        self
    }
}

/// An access that has no answer yet. Dropping it records that its outcome is unknown.
#[must_use = "dropping it records an unknown outcome"]
#[derive(Debug)]
pub struct OpenAccess(pub(super) OpenCall);

impl OpenAccess {
    /// The read was admitted, and returned `value`.
    pub fn returned(mut self, value: impl Display) {
        self.0.answer("ok", Fields { value: Some(value.to_string()), ..Fields::default() });
    }

    /// The write was admitted.
    pub fn admitted(mut self) {
        self.0.answer("ok", Fields::default());
    }

    /// The write was conditional, and did nothing: the value was not the one of [`Access::replaces`].
    pub fn conflicted(mut self) {
        self.0.answer("conflict", Fields::default());
    }

    /// The resource refused it, and nothing changed.
    pub fn refused(mut self) {
        self.0.answer("refused", Fields::default());
    }
}
