//! What a backend gives the suite: a way to make stores, and ways to reach one.

use std::{any::Any, fmt, future::Future};

use super::capability::Capabilities;
use crate::{Result, spi::Backend};

/// One set-up of one backend: how to make stores for the suite.
pub trait Harness: Clone + Send + Sync + 'static {
    /// The backend under test.
    type Backend: Backend;
    /// One store.
    type Instance: Instance<Backend = Self::Backend>;

    /// The set-up's name, the first half of its tests' names: `memory`, `local`.
    fn name(&self) -> String;

    /// What the backend can do; the cases that need more are left out.
    fn capabilities(&self) -> Capabilities;

    /// A store that is empty and that nobody else uses. It is removed when the instance is dropped.
    ///
    /// # Errors
    ///
    /// When the store cannot be made: the test fails.
    ///
    /// # Cancel safety
    ///
    /// Is not dropped before it ends.
    fn fresh(&self) -> impl Future<Output = Result<Self::Instance>> + Send;

    /// Opens the store that [`Instance::url`] named in another process.
    ///
    /// # Errors
    ///
    /// When the store cannot be opened, or never can from another process.
    ///
    /// # Cancel safety
    ///
    /// Is not dropped before it ends.
    fn open(&self, url: &str) -> impl Future<Output = Result<Self::Backend>> + Send;
}

/// One store that the suite uses alone.
pub trait Instance: Send + Sync + 'static {
    /// The backend under test.
    type Backend: Backend;

    /// Another backend value on this store, as independent as one in another process.
    ///
    /// # Errors
    ///
    /// When the store cannot be reached: the test fails.
    ///
    /// # Cancel safety
    ///
    /// Is not dropped before it ends.
    fn connect(&self) -> impl Future<Output = Result<Self::Backend>> + Send;

    /// The text by which [`Harness::open`] finds this store from another process.
    ///
    /// `None` where a store lives inside one process, which then has no [`Capability::Processes`](super::Capability::Processes).
    fn url(&self) -> Option<String> {
        None
    }

    /// Cuts the store off until the returned value is dropped. No call is answered meanwhile.
    ///
    /// `None` where that cannot be done, which then has no [`Capability::Sever`](super::Capability::Sever).
    fn sever(&self) -> Option<Severed> {
        None
    }
}

/// While this value lives, the store answers no call.
#[must_use = "the store answers again when this is dropped"]
pub struct Severed(#[expect(dead_code, reason = "kept for its drop")] Box<dyn Any + Send>);

impl Severed {
    /// `healed_by_drop` heals the store when it is dropped.
    pub fn new(healed_by_drop: impl Send + 'static) -> Self {
        Self(Box::new(healed_by_drop))
    }
}

impl fmt::Debug for Severed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Severed")
    }
}
