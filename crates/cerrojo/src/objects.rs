//! Single requests to an object store, for the lock in a bucket and the fence for objects.
//!
//! Nothing here sends a request twice: after a failed conditional write, only its caller can find out what has happened.

pub(crate) mod address;
mod aws;
mod azure;
mod cloud;
mod credentials;
pub(crate) mod error;
mod folder;
mod google;
mod issuer;
pub(crate) mod open;
pub(crate) mod patience;
pub(crate) mod probe;
mod profile;
mod refusal;
pub(crate) mod requests;
mod rotation;
mod transport;
pub(crate) mod values;
pub(crate) mod variables;
