//! The store in a bucket, as the keeper sees it.

use std::fmt;

use super::place::Place;
use crate::{
    StoreId,
    cas::{Engine, EngineLease, forward::forward_to_engine},
};

/// Fenced locks in an object store. Clones share their connections, and what they have seen of other holders.
///
/// At most 32 requests are under way at a time. A call waits up to its time limit for a connection, and as long again for the
/// store.
#[derive(Clone)]
pub struct Bucket(pub(super) Engine<Place>);

/// A lease in a [`Bucket`].
#[derive(Debug)]
pub struct BucketLease(EngineLease<Place>);

forward_to_engine!(Bucket, BucketLease);

impl Bucket {
    /// The id that the store got when it was made.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.0.store_id()
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.0.url()).finish()
    }
}
