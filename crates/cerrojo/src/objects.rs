//! Single requests to an object store, for the lock in a bucket and the fence for objects.
//!
//! Nothing here repeats a conditional write by itself: after a failure, only its caller can find out what has happened.

pub(crate) mod address;
mod aws;
mod azure;
mod cloud;
mod credentials;
pub(crate) mod folder;
mod google;
pub(crate) mod probe;
mod refusal;
pub(crate) mod requests;
mod transport;
pub(crate) mod values;
