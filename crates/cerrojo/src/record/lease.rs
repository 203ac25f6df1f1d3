//! A lease whose calls are recorded.

use std::{sync::Arc, time::Duration};

use super::file::{Fields, HistoryFile, OpenCall, half, unless_exclusive};
use crate::{LockName, OwnerId, Result, Token, Ttl, clock::Instant, spi::Lease};

/// The lease of a [`Recorded`](super::Recorded) store.
#[derive(Debug)]
pub struct RecordedLease<L> {
    pub(super) lease: L,
    pub(super) name: LockName,
    pub(super) file: Arc<HistoryFile>,
}

impl<L: Lease> RecordedLease<L> {
    fn ask(&self, op: &'static str) -> OpenCall {
        self.file.ask(op, Fields::of(&self.name, self.lease.owner()))
    }
}

/// What the store has promised for `lease`.
pub(super) fn promise<L: Lease>(lease: &L) -> Fields {
    let grant = lease.grant();
    Fields {
        owner: Some(half(lease.owner())),
        share: unless_exclusive(lease.share()),
        token: L::Token::number(&grant).map(|token| token.to_string()),
        store: L::Token::store(&grant).map(|store| store.to_string()),
        ttl_ms: Some(lease.certain_for().as_millis()),
        from_ns: Some(lease.counted_from().as_nanos()),
        ..Fields::default()
    }
}

pub(super) fn nothing(_: &()) -> Fields {
    Fields::default()
}

impl<L: Lease> Lease for RecordedLease<L> {
    type Token = L::Token;

    fn owner(&self) -> OwnerId {
        self.lease.owner()
    }

    fn grant(&self) -> <Self::Token as Token>::Grant {
        self.lease.grant()
    }

    fn counted_from(&self) -> Instant {
        self.lease.counted_from()
    }

    fn ttl(&self) -> Ttl {
        self.lease.ttl()
    }

    fn is_provisional(&self) -> bool {
        self.lease.is_provisional()
    }

    fn share(&self) -> crate::Share {
        self.lease.share()
    }

    fn ends_by_itself(&self) -> bool {
        self.lease.ends_by_itself()
    }

    fn version(&self) -> Option<u64> {
        self.lease.version()
    }

    fn suspended(&self) -> Option<Duration> {
        self.lease.suspended()
    }

    fn certain_for(&self) -> Duration {
        self.lease.certain_for()
    }

    async fn renew(&mut self) -> Result<()> {
        let call = self.ask("renew");
        let renewed = self.lease.renew().await;
        call.end(renewed, |()| promise(&self.lease))
    }

    async fn release(&mut self) -> Result<()> {
        self.ask("release").end(self.lease.release().await, nothing)
    }

    async fn abandon(&mut self) -> Result<()> {
        self.ask("abandon").end(self.lease.abandon().await, nothing)
    }

    async fn is_unchanged(&mut self) -> Result<bool> {
        self.lease.is_unchanged().await
    }

    async fn detach(&mut self) -> Result<()> {
        self.ask("detach").end(self.lease.detach().await, nothing)
    }

    fn ended(&mut self) -> impl Future<Output = ()> + Send {
        self.lease.ended()
    }

    fn may_end(&mut self) -> bool {
        self.lease.may_end()
    }
}
