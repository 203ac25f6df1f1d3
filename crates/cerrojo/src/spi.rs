//! The interface for stores: three traits that a backend implements. Users of locks need none of it.
//!
//! A backend makes single calls to its store. It does not renew of its own accord, compute validity or decide loss: the keeper does,
//! once for all backends. The example `toy_store` is a whole backend, and `docs/writing-a-store.md` says how to start from it.
//! For a store that can compare and swap one record, [`cas`](crate::cas) is the shorter way.
//!
//! # The contract
//!
//! * Acquire, renew and release are each **one atomic, owner-checked step** in the store.
//! * **Acquire is idempotent for one owner.** A retry finds the same grant with the same token, and resets its TTL in the same step.
//! * **Renew never re-creates.** A lease that has ended or has another owner is [`ErrorKind::Lost`].
//! * **Renew never shortens.** The latest end of all renewals counts, in whatever order they arrive.
//! * **A late request takes nothing away.** A release or a break names the state of the lease that it has seen, and does nothing if
//!   the lease was renewed or granted again since. Several processes may know one owner id, and each may renew.
//! * **A failed call is unknown**: [`ErrorKind::Indeterminate`], unless the store certainly did nothing
//!   ([`ErrorKind::Unavailable`]). Every call ends within the backend's own time limit.
//! * **Futures may be dropped at any await.** A dropped call may still take effect, but never after a later call of the same lease.
//! * **[`Lease::counted_from`] is never too late.**
//!
//! # The ways to let go of a lease
//!
//! A store must implement the first two. The defaults of the others suit a store whose leases end by their TTL alone, and whose
//! owner ids stay in one process.
//!
//! | Method | Called when | What the store does | Default |
//! |---|---|---|---|
//! | [`Lease::release`] | a guard is released or dropped | ends this lease | required |
//! | [`Backend::give_back`] | an acquire has failed, and may have been granted | removes the owner's lease and its waiter, without reading them first | required |
//! | [`Lease::release_private`] | in place of `Lease::release`, if no user has seen the owner id | ends this lease, which no other process has renewed | `Lease::release` |
//! | [`Lease::swap`] | in place of that, if a task waits to be [passed](#passing) the lock | ends this lease, and queues that task | `Lease::release_private` |
//! | [`Backend::release`] | somebody releases by owner id, or a runtime has ended before the release | reads the lease, and ends it if it is still as it was read | `give_back` |
//! | [`Backend::release_version`] | a lock server releases for its client | ends the lease if it has the version that the client has seen | `Backend::release` |
//! | [`Lease::abandon`] | a lease is lost, or another process may have taken it over | ends the lease, unless somebody has renewed it since our last answer | `Lease::release` |
//! | [`Backend::withdraw`] | a lock server's acquire has failed for an owner that its client chose | removes only what that acquire left in this backend's sessions | nothing |
//! | [`Lease::detach`] | a guard is detached | keeps the lease for one more TTL, whatever becomes of this process | nothing |
//!
//! # Shares
//!
//! A store that [offers](Backend::offers) shares lets several owners hold one name.
//!
//! * **A request enters when the holders, and the waiters before it, leave enough.** [`Load`] is that rule.
//! * **Each holder has its own lease,** with its own owner, token and end. The contract holds for each of them.
//! * **A token is greater than that of every earlier hold which excludes it.**
//! * **A call by owner id finds the owner's lease, whatever its share.**
//!
//! # Passing
//!
//! With [`passing`](crate::LockRequest::passing), the tasks of one locker give a lease to each other. That needs nothing of an approximate
//! store. A fenced store may reserve a token for each of a request's [successors](Request::successors), and hand them out in
//! [`Lease::pass`]. If it cannot, [`Lease::swap`] may still save a call. With neither, each task releases and the next one acquires.
//!
//! # Jobs
//!
//! A store that implements [`Inspect::job`], [`Inspect::job_names`] and [`Inspect::change_job`] can [run jobs once](crate::Locker::once).
//! It keeps one text for each name, apart from the lock, and need not understand it.
//!
//! * **A read sees every write that was acknowledged before it.**
//! * **A write takes effect only if the record is still as it was read,** and is durable when it is acknowledged.
//! * **Nothing but such a write removes the record** before its [time](JobWrite::keep): no release, break or [`Inspect::prune`].
//!
//! # Stability
//!
//! A backend that compiles and passes the suite today does so with every compatible later version.
//!
//! | Part | Promise |
//! |---|---|
//! | Required methods of [`Backend`], [`Lease`] and [`Inspect`], and the contract | Stable. No method is added or changed. |
//! | Provided methods | Stable. More may come, each with a default. A backend that wraps another one should forward all of them. |
//! | [`Acquired`], [`Wait`], [`BoundTo`], [`Break`], [`Admission`] | Stable. No variant is added. |
//! | [`Request`], [`Presence`], [`Refusal`], [`JobChange`], [`JobChanged`], [`HolderInfo`](crate::HolderInfo), [`WaiterInfo`](crate::WaiterInfo), [`ErrorKind`] | May get more methods, fields or variants. |
//! | [`poll_until_granted`], [`not_held`], [`Load`], [`blocking_waiter`], [`cas`](crate::cas), [`sessions`](crate::sessions), [`clock`](crate::clock), the suite's `Harness`, `Instance` and `Capabilities` | Stable. More functions and provided methods may come. |
//! | [`Poll`], [`JobRecord`], [`JobWrite`], [`RunStart`], [`RunHolder`], [`FencedGrant`](crate::FencedGrant), [`Identity`](crate::Identity) | Stable. No field is added. |
//! | Conformance cases | A new case that asks more of a store needs a new capability, which a backend has to declare. |
//! | The task that makes a call, the timing of renewals and retries, the value of [`CALL_LIMIT`], texts of errors | Not stable. |

mod backend;
pub(crate) mod erased;
mod inspect;
pub(crate) mod job;
mod lease;
mod load;
#[cfg(any(
    feature = "etcd",
    feature = "local",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
#[cfg_attr(
    not(all(feature = "etcd", feature = "postgres", feature = "redis", feature = "zookeeper")),
    allow(dead_code, reason = "only some stores use it")
)]
pub(crate) mod note;
pub(crate) mod polling;
mod presence;
mod request;
#[cfg_attr(
    not(all(feature = "postgres", feature = "redis")),
    allow(unused, reason = "only some stores use it")
)]
pub(crate) mod terms;
#[cfg_attr(
    not(all(feature = "postgres", feature = "redis")),
    allow(dead_code, reason = "only some stores use it")
)]
pub(crate) mod waiters;

pub use self::{
    backend::{Acquired, Backend, CALL_LIMIT, Refusal},
    inspect::{Break, Inspect},
    job::{JobChange, JobChanged, JobRecord, JobWrite, RunHolder, RunStart},
    lease::{Lease, not_held},
    load::{Admission, Load, blocking_waiter, no_downgrade, other_total},
    presence::Presence,
    request::{BoundTo, CancelHandle, PLACE_KEPT, Request, Wait},
};
pub(crate) use self::{
    backend::{TokenOf, only_exclusive},
    erased::{ArcBackend, BoxLease, typed_grant},
};
#[cfg(doc)]
use crate::ErrorKind;
pub use polling::{Poll, poll_until_granted};
