//! A statement that is prepared once a connection has used it often.

use tokio_postgres::Statement;

/// The use at which a statement is prepared. A client that takes one lock would not gain from it.
const PREPARED_AT: u32 = 4;

/// A statement's text, and its prepared form.
pub(crate) struct CachedStatement {
    pub(crate) text: String,
    pub(crate) prepared: Option<Statement>,
    asked: u32,
}

impl CachedStatement {
    pub(crate) fn new(text: String) -> Self {
        Self { text, prepared: None, asked: 0 }
    }

    /// Whether it is to be prepared now.
    pub(crate) fn is_worth_preparing(&mut self) -> bool {
        self.asked = self.asked.saturating_add(1);
        self.prepared.is_none() && self.asked >= PREPARED_AT
    }
}
