//! The store in a cluster, as the keeper sees it.

use std::fmt;

use super::leases::Leases;
use crate::{
    StoreId,
    cas::{Engine, EngineLease, forward::forward_to_engine},
};

/// Fenced locks in the Leases of one namespace. Clones share their connection and their watch.
///
/// At most 32 requests and one watch are under way at a time. Over HTTP/2 they need one connection.
#[derive(Clone)]
pub struct Kubernetes(pub(super) Engine<Leases>);

/// A lease in [`Kubernetes`].
#[derive(Debug)]
pub struct KubernetesLease(EngineLease<Leases>);

forward_to_engine!(Kubernetes, KubernetesLease);

impl Kubernetes {
    /// The store's id: the `uid` of the Lease `cerrojo-store`.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.0.store_id()
    }
}

impl fmt::Debug for Kubernetes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Kubernetes").field(&self.0.url()).finish()
    }
}
