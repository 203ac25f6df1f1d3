//! What a client remembers about owners: which were released, and which rounds may have left votes.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use crate::{OwnerId, runtime::mutex::Mutex, spi::Request};

/// How many released owners are remembered, and how many dropped rounds.
const REMEMBERED_MAX: usize = 1_024;

/// It outlives a runtime: the client that cleans up after the runtime's end shares it.
#[derive(Debug, Default)]
pub(super) struct Owners(Mutex<Lists>);

#[derive(Debug, Default)]
struct Lists {
    /// The owners that were released, newest first.
    spent: VecDeque<OwnerId>,
    /// The owners of the rounds that have an [`OpenRound`], by the owner of their request.
    open: HashMap<OwnerId, Vec<OwnerId>>,
    /// The owners of the request and of the round, for each round that was dropped before its end. Newest first.
    dropped: VecDeque<(OwnerId, OwnerId)>,
}

/// A round that may have votes on the nodes. It stays listed if this is dropped without [`OpenRound::end`].
#[derive(Debug)]
pub(super) struct OpenRound {
    owners: Arc<Owners>,
    request: OwnerId,
    round: OwnerId,
    has_ended: bool,
}

impl Owners {
    /// An owner that was released never acquires again, unless another process has named it. An owner with a listed round counts as
    /// released, even if `spent` has forgotten it.
    pub(super) fn of_first_round(&self, request: &Request) -> OwnerId {
        let owner = request.owner();
        let is_spent = || {
            let lists = self.0.lock();
            lists.rounds_of(owner).next().is_some() || lists.spent.contains(&owner)
        };
        if !request.is_owner_shared() && is_spent() { OwnerId::random() } else { owner }
    }

    pub(super) fn note_spent(&self, owner: OwnerId) {
        remember(&mut self.0.lock().spent, owner);
    }

    pub(super) fn open(self: &Arc<Self>, request: OwnerId, round: OwnerId) -> OpenRound {
        self.0.lock().open.entry(request).or_default().push(round);
        OpenRound { owners: Arc::clone(self), request, round, has_ended: false }
    }

    /// The owners of this request's rounds that may have left votes.
    pub(super) fn rounds_of(&self, request: OwnerId) -> Vec<OwnerId> {
        self.0.lock().rounds_of(request).collect()
    }
}

impl Lists {
    fn rounds_of(&self, request: OwnerId) -> impl Iterator<Item = OwnerId> {
        let dropped = self.dropped.iter().filter(move |(of, _)| *of == request);
        let open = self.open.get(&request).into_iter().flatten();
        open.chain(dropped.map(|(_, round)| round)).copied()
    }
}

impl OpenRound {
    /// Its votes have become a lease, or can no longer block the lock.
    pub(super) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for OpenRound {
    fn drop(&mut self) {
        let Self { ref owners, request, round, has_ended } = *self;
        let mut lists = owners.0.lock();
        if !has_ended {
            remember(&mut lists.dropped, (request, round));
        }
        let rounds = lists.open.entry(request).or_default();
        rounds.retain(|other| *other != round);
        if rounds.is_empty() {
            lists.open.remove(&request);
        }
    }
}

fn remember<T>(newest_first: &mut VecDeque<T>, item: T) {
    newest_first.truncate(REMEMBERED_MAX - 1);
    newest_first.push_front(item);
}
