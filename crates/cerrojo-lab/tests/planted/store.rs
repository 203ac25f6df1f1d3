//! The faulty system: one lock on three nodes in memory, a counter behind a fence, and the faults that can be switched on.
//!
//! Each method of the store is one atomic step on the nodes that a client reaches.

use std::{num::NonZeroU64, ops::Range};

use cerrojo::{FencedGrant, FencingToken, Instant, OwnerId, StoreId, Ttl, fence::Fence};

pub(crate) const NODES: usize = 3;

#[derive(Debug)]
pub(crate) struct Store {
    fault: Option<Fault>,
    id: StoreId,
    nodes: [Option<Row>; NODES],
    last_token: u64,
    saved_token: u64,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    owner: OwnerId,
    grant: FencedGrant,
    ends_at: Instant,
}

/// Who calls, and which nodes the call reaches.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) owner: OwnerId,
    pub(crate) reach: Range<usize>,
}

impl Store {
    pub(crate) fn new(fault: Option<Fault>) -> Self {
        Self { fault, id: StoreId::random(), nodes: [None; NODES], last_token: 0, saved_token: 0 }
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    pub(crate) fn draw_token(&mut self) -> FencedGrant {
        self.last_token += 1;
        if !self.has(Fault::TokenNotSaved) {
            self.saved_token = self.last_token;
        }
        FencedGrant { number: NonZeroU64::new(self.last_token).unwrap(), store: self.id }
    }

    pub(crate) fn lose_power(&mut self) {
        self.last_token = self.saved_token;
    }

    pub(crate) fn acquire(
        &mut self,
        caller: &Caller,
        ttl: Ttl,
        drawn: Option<FencedGrant>,
    ) -> Option<FencedGrant> {
        match self.own(caller) {
            Some(nodes) => Some(self.prolong(&nodes, ttl)),
            None => self.create(caller, ttl, drawn),
        }
    }

    pub(crate) fn renew(&mut self, caller: &Caller, ttl: Ttl) -> Option<FencedGrant> {
        match self.checked(caller, Fault::RenewalWithoutOwnerCheck) {
            Some(nodes) => Some(self.prolong(&nodes, ttl)),
            None if self.has(Fault::RenewalRecreates) => self.create(caller, ttl, None),
            None => None,
        }
    }

    /// The end of the caller's lease, for a release to name.
    pub(crate) fn end_of(&self, caller: &Caller) -> Option<Instant> {
        Some(self.live(self.own(caller)?[0])?.ends_at)
    }

    pub(crate) fn release(&mut self, caller: &Caller, seen: Option<Instant>) -> Option<()> {
        let nodes = self.checked(caller, Fault::ReleaseWithoutOwnerCheck)?;
        let has_changed = seen.is_some() && seen != self.end_of(caller);
        if has_changed && !self.has(Fault::LateReleaseUndoesRenewal) {
            return None;
        }
        nodes.into_iter().for_each(|node| self.nodes[node] = None);
        Some(())
    }

    fn create(
        &mut self,
        caller: &Caller,
        ttl: Ttl,
        drawn: Option<FencedGrant>,
    ) -> Option<FencedGrant> {
        let free = self.quorum(caller, |row| row.is_none())?;
        let grant = drawn.unwrap_or_else(|| self.draw_token());
        let row = Row { owner: caller.owner, grant, ends_at: self.end_after(ttl) };
        free.into_iter().for_each(|node| self.nodes[node] = Some(row));
        Some(grant)
    }

    fn prolong(&mut self, nodes: &[usize], ttl: Ttl) -> FencedGrant {
        let (row, end) = (self.nodes[nodes[0]].unwrap(), self.end_after(ttl));
        let ends_at = if self.has(Fault::RenewalShortens) { end } else { end.max(row.ends_at) };
        nodes.iter().for_each(|node| self.nodes[*node] = Some(Row { ends_at, ..row }));
        row.grant
    }

    fn end_after(&self, ttl: Ttl) -> Instant {
        let percent = if self.has(Fault::LeaseEndsEarly) { 95 } else { 100 };
        Instant::now() + ttl.get() * percent / 100
    }

    /// The nodes with the caller's lease; with anybody's if `unchecked` is switched on.
    fn checked(&self, caller: &Caller, unchecked: Fault) -> Option<Vec<usize>> {
        if self.has(unchecked) {
            self.quorum(caller, |row| row.is_some())
        } else {
            self.own(caller)
        }
    }

    fn own(&self, caller: &Caller) -> Option<Vec<usize>> {
        self.quorum(caller, |row| row.is_some_and(|row| row.owner == caller.owner))
    }

    /// The nodes that agree, if they are enough.
    fn quorum(&self, caller: &Caller, agrees: impl Fn(Option<Row>) -> bool) -> Option<Vec<usize>> {
        let needed = if self.has(Fault::QuorumOffByOne) { NODES / 2 } else { NODES / 2 + 1 };
        let nodes: Vec<_> = caller.reach.clone().filter(|node| agrees(self.live(*node))).collect();
        (nodes.len() >= needed).then_some(nodes)
    }

    fn live(&self, node: usize) -> Option<Row> {
        self.nodes[node].filter(|row| Instant::now() < row.ends_at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    ReleaseWithoutOwnerCheck,
    RenewalWithoutOwnerCheck,
    RenewalRecreates,
    RenewalShortens,
    /// A release does not name the state of the lease that it has seen.
    LateReleaseUndoesRenewal,
    /// The store's clock runs 5 % fast. The drift allows for 1 %.
    LeaseEndsEarly,
    QuorumOffByOne,
    /// The token counter is not on disk when the grant is answered.
    TokenNotSaved,
    /// The token is drawn when the request leaves, and not where grants are ordered.
    TokenDrawnEarly,
    ValidityFromReply,
    /// The reply to an attempt that was given up is taken for the reply to the next one.
    LateGrantKept,
    FenceRaisedOnlyByWrites,
}

pub(crate) struct Counter {
    fault: Option<Fault>,
    fence: Fence,
    value: u64,
}

impl Counter {
    pub(crate) fn new(fault: Option<Fault>) -> Self {
        Self { fault, fence: Fence::default(), value: 0 }
    }

    pub(crate) fn read(&mut self, token: FencingToken) -> Option<u64> {
        let before = self.fence;
        self.fence.admit(token).ok()?;
        if self.fault == Some(Fault::FenceRaisedOnlyByWrites) {
            self.fence = before;
        }
        Some(self.value)
    }

    pub(crate) fn write(&mut self, token: FencingToken, value: u64) -> Option<()> {
        self.fence.admit(token).ok()?;
        self.value = value;
        Some(())
    }
}
