//! A harness that is made of two functions.

use cerrojo_fence_suite::{Capability, Client, Failure, Harness, Storage};
use futures_util::future::LocalBoxFuture;

pub(super) const TOKENS: &[Capability] = &[Capability::Tokens];
pub(super) const ALL: &[Capability] = &[Capability::Tokens, Capability::StateAsBytes];

pub(super) struct SetUp<S, C> {
    pub(super) name: &'static str,
    pub(super) can: &'static [Capability],
    pub(super) fresh: fn() -> Result<S, Failure>,
    pub(super) open: fn(&str) -> LocalBoxFuture<'_, Result<C, Failure>>,
}

impl<S, C> Clone for SetUp<S, C> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

impl<S: Storage + 'static, C: Client + 'static> Harness for SetUp<S, C> {
    type Storage = S;
    type Client = C;

    fn name(&self) -> String {
        self.name.to_owned()
    }

    fn capabilities(&self) -> &[Capability] {
        self.can
    }

    fn fresh(&self) -> Result<S, Failure> {
        (self.fresh)()
    }

    async fn open(&self, address: &str) -> Result<C, Failure> {
        (self.open)(address).await
    }
}
