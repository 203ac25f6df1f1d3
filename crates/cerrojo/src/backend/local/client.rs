//! The state that all clones and leases of a store share, and the calls that they make.

use std::sync::Arc;

use super::{
    error::LocalError,
    folder::Folder,
    listener::Waiters,
    process::{Machine, Proof},
    queue::QueuedJob,
    tables::{AcquireStep, Ended, Tables, nanos, write_identity, write_proof},
    worker::Worker,
};
use crate::{
    Error, LockName, OwnerId, Result, StoreId,
    spi::{BoundTo, Request, not_held},
};

#[derive(Debug)]
pub(super) struct LocalClient {
    pub(super) folder: Folder,
    pub(super) machine: Machine,
    pub(super) store_id: StoreId,
    pub(super) worker: Worker,
    pub(super) waiters: Arc<Waiters>,
    /// The proof of a lease that is bound to nothing: see [`Proof::unseen`].
    pub(super) unseen_proof: Arc<str>,
}

impl Drop for LocalClient {
    fn drop(&mut self) {
        // After a fork the thread is the parent's, and may have held the waiters' mutex.
        if !self.is_inherited() {
            self.waiters.end();
        }
    }
}

impl LocalClient {
    pub(super) async fn call<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Result<T, LocalError> + Send + 'static,
    ) -> Result<T> {
        self.worker.call(step).await.map_err(|error| self.error(error))
    }

    /// See [`Worker::call_of_holder`].
    pub(super) async fn call_of_holder<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Result<T, LocalError> + Send + 'static,
    ) -> Result<T> {
        self.worker.call_of_holder(step).await.map_err(|error| self.error(error))
    }

    /// As [`LocalClient::call`], for a renewal. It takes its own savepoint if it needs one.
    pub(super) async fn renew<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Tables) -> Result<T, LocalError> + Send + 'static,
    ) -> Result<T> {
        self.worker.ask(QueuedJob::Renewal, step).await.map_err(|error| self.error(error))
    }

    /// Whether another process opened the store, and this one was forked from it.
    pub(super) fn is_inherited(&self) -> bool {
        self.worker.is_inherited()
    }

    pub(super) fn error(&self, error: LocalError) -> Error {
        error.at(self.folder.path())
    }

    /// Releases the lease with the end `seen`. If it was renewed since, retries at once. The locker ends these retries after 5 s.
    pub(super) async fn release(
        &self,
        name: &LockName,
        owner: OwnerId,
        mut seen: u64,
    ) -> Result<()> {
        loop {
            match self.release_unchanged(name, owner, seen).await? {
                Ended::Done => return Ok(()),
                Ended::Renewed(ends) => seen = ends,
                Ended::Gone => return Err(not_held(name)),
            }
        }
    }

    /// Releases the lease if it has the end `seen`.
    pub(super) async fn release_unchanged(
        &self,
        name: &LockName,
        owner: OwnerId,
        seen: u64,
    ) -> Result<Ended> {
        let name = name.clone();
        let step = move |tables: &mut Tables| tables.release_unchanged(&name, owner, seen);
        self.worker.ask(QueuedJob::OfHolder, step).await.map_err(|error| self.error(error))
    }

    pub(super) fn store_id(&self) -> StoreId {
        self.store_id
    }

    /// The proof by which others detect the end of this process.
    pub(super) fn own_proof(&self) -> Option<Arc<str>> {
        self.waiters.this_peer().proof
    }

    pub(super) fn ask(&self, request: &Request) -> AcquireStep {
        AcquireStep {
            name: request.name().clone(),
            owner: request.owner(),
            share: request.share(),
            successors: request.successors(),
            ttl_ns: nanos(request.ttl()),
            identity: write_identity(request.identity()),
            // Without a proof, a resume would bind the lease to the resuming process alone.
            proof: self.proof(request.bound_to()).or_else(|| Some(Arc::clone(&self.unseen_proof))),
            queued: None,
        }
    }

    fn proof(&self, bound_to: &BoundTo) -> Option<Arc<str>> {
        match bound_to {
            // Known already: the system is not asked for each request.
            BoundTo::ThisProcess => self.own_proof(),
            BoundTo::All { .. } | BoundTo::Nothing => {
                let proof = Proof::of(bound_to, &self.machine);
                proof.as_ref().map(write_proof)
            }
        }
    }
}
