//! A fence for HTTP services, as a [tower](https://docs.rs/tower) layer, and a layer that presents a grant for their clients.
//!
//! A request carries its grant in the headers `Fencing-Token` and `Fencing-Store`. [`FenceLayer`] admits the token and gives the
//! request the *turn* of its resource, in one step. The turn ends with the service's answer. So one request for a resource is in
//! the service at a time, and an older holder's never comes after a newer holder's.
//!
//! ```
//! # async fn example(guard: cerrojo::FencedGuard) -> Result<(), Box<dyn std::error::Error>> {
//! use cerrojo::fence::http::{FenceLayer, FolderTurns, GrantLayer};
//!
//! let for_the_service = FenceLayer::new(FolderTurns::open("/var/lib/app/fences").await?);
//! let for_a_client = GrantLayer::new(&guard);
//! # Ok(())
//! # }
//! ```
//!
//! **A request without an answer keeps its turn**, also after a crash, because it may still take effect. Its resource stays closed
//! until [`Turns::reopen`], or for [`FenceLayer::reopen_after`].
//!
//! A refusal is `application/problem+json`, with one of these values in `kind`:
//!
//! | Status | `kind` | Meaning |
//! |---|---|---|
//! | 412 | `stale`, `other_store`, `other_lock` | a greater token was admitted; the fence counts the tokens of another store, or of another lock |
//! | 428 | `missing` | a header is missing |
//! | 400 | `malformed` | a header or the body cannot be read, or the path has a `..` |
//! | 403 | `read_only` | a reader (`Fencing-Share: shared`) has used a method that may write |
//! | 413, 414 | `too_large` | the body, or the resource's name |
//! | 503 | `busy`, `unavailable` | another request has the turn; the fence's state or the service cannot be reached |
//! | 500 | `corrupt` | the fence's state is damaged |
//! | 500, 502, 504 | `indeterminate` | the request reached the service, and its answer is lost |
//!
//! Only after `indeterminate` has the service seen the request.

mod admission;
mod body;
mod folder_turns;
mod headers;
mod layer;
mod problem;
#[cfg(feature = "redis")]
mod redis_turns;
#[cfg(feature = "postgres")]
mod table_turns;
mod turns;

#[cfg(feature = "redis")]
pub use self::redis_turns::RedisTurns;
#[cfg(feature = "postgres")]
pub use self::table_turns::TableTurns;
pub use self::{
    admission::NotSent,
    body::Body,
    folder_turns::FolderTurns,
    headers::{
        FENCING_LOCK, FENCING_SHARE, FENCING_STORE, FENCING_TOKEN, GrantLayer, WithGrant, headers,
    },
    layer::{FenceLayer, Fenced, RESOURCE_BYTES_MAX, path_resource},
    turns::{Entry, TurnId, Turns},
};
