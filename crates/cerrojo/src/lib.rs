//! Distributed locks that say what they promise.
//!
//! A lock is a *lease* in a store. It ends after its time to live (TTL), and Cerrojo renews it while you hold the guard.
//! A holder that pauses past the TTL can still write when it wakes. So there are two kinds of lock:
//!
//! | Kind | Use it when | Stores | Guard | A second holder |
//! |---|---|---|---|---|
//! | **fenced** | a double run corrupts data | [`local`], [`postgres`], [`etcd`], [`zookeeper`], [`bucket`], [`memory`] | [`FencedGuard`], with a [`FencingToken`] | the resource refuses the older one |
//! | **approximate** | a double run costs money | [`redis`], [`redlock`] | [`ApproximateGuard`] | rare, but possible |
//!
//! Code that needs a token does not compile against an approximate lock. All async calls need a Tokio runtime with its
//! timers and I/O enabled. Cerrojo is written for Linux, macOS and Windows; `docs/systems.md` says what was tested where.
//!
//! This page shows the library. The manual, in the folder `docs` of the repository, has the guarantees, guides, and a page for each store.
//!
//! # Take a lock
//!
//! ```
//! use cerrojo::FencedLocker;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! let locks = FencedLocker::connect("memory:").await?;
//! let guard = locks.acquire("invoices/42").await?; // Waits until the lock is free. The TTL is 30 s.
//! println!("paid under token {}", guard.token());
//! drop(guard); // Releases the lock in the background. `guard.release().await` waits for that.
//! # Ok(())
//! # }
//! ```
//!
//! Create one locker for the process, and clone it.
//!
//! # Which type?
//!
//! | You need | Locker | Its guard |
//! |---|---|---|
//! | a lock with a fencing token: **start here** | [`FencedLocker`] | [`FencedGuard`] |
//! | a store that may be approximate, such as Redis | [`AnyLocker`] | [`AnyGuard`] |
//! | no async code | [`blocking::FencedLocker`], [`blocking::AnyLocker`] | [`blocking::Guard`] |
//! | code that is generic over a backend, such as the tests of a store | [`Locker`] | [`Guard`] |
//!
//! [All other names](#the-names-by-subject) are grouped at the end of this page.
//!
//! # Choose a store
//!
//! The URL selects the store, and the other code stays the same. The examples on this page use `memory:`, so that they run
//! anywhere.
//!
//! | URL | Locks hold for |
//! |---|---|
//! | `memory:` | this process; for tests |
//! | `local:/var/lib/app/locks` | the processes of one user on one machine |
//! | `postgres://app@db.example/app` | all clients of a database; call [`init_store`] once |
//! | `mysql://app@db.example/app` | the same in MySQL or MariaDB |
//! | `etcd://a:2379,b:2379,c:2379` | all clients of an etcd cluster |
//! | `zookeeper://a:2181,b:2181,c:2181` | all clients of a ZooKeeper ensemble |
//! | `kubernetes://` | the pods of a namespace, and whoever has its kubeconfig |
//! | `s3://jobs/locks`, `gs://…`, `az://…` | all clients of a bucket; call [`init_store`] once |
//! | `redis://cache.example` | all clients of one Redis; approximate |
//! | `redlock://a,b,c` | all clients of these Redis servers; approximate |
//! | `https://locks.example:7420` | all clients of the store behind a `cerrojo serve`; fenced if that store is |
//!
//! [`FencedLocker`] refuses an approximate store; open that with [`AnyLocker::connect`]. To set [`Options`], call [`connect`] and then
//! [`into_fenced`](AnyLocker::into_fenced). [`FencedLocker::new`] takes a store that you have opened with a type from [`backend`].
//!
//! # Skip the work, or limit the wait
//!
//! ```
//! use std::time::Duration;
//!
//! use cerrojo::ErrorKind;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! let request = locks.acquire("report").ttl(Duration::from_secs(10));
//! let _guard = request.wait(Duration::from_secs(3)).await?;
//!
//! let busy = locks.try_acquire("report").await.unwrap_err(); // Does not wait.
//! assert_eq!(busy.kind(), ErrorKind::Contended);
//! # Ok(())
//! # }
//! ```
//!
//! To cancel a wait, drop its future. The [`ErrorKind`] of each error says what to do next.
//!
//! # Run a job once
//!
//! Each instance of a service calls this on its own timer, and one of them runs the job in each hour. See [`Locker::once`].
//!
//! ```
//! use std::time::Duration;
//!
//! use cerrojo::{Once, Outcome};
//!
//! # async fn send_report(_: &cerrojo::Occasion) -> cerrojo::Result<()> { Ok(()) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! let hourly = Once::per(Duration::from_secs(3600))?; // Or Once::at("0 * * * *"), or Once::for_key(version).
//! match locks.once("report", &hourly).run(async |_guard, run| send_report(&run.occasion).await).await? {
//!     Outcome::Ran(result) => result?,
//!     Outcome::RunByAnother(run) => println!("skipped: {run}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Stop when the lease is lost
//!
//! [`with`](Locker::with) acquires, runs your work, and releases. If the lease ends first, it drops the work and fails with
//! [`ErrorKind::Lost`]. [`Guard::run`] does that for a guard that you already have.
//!
//! ```
//! # async fn rebuild_index() -> cerrojo::Result<()> { Ok(()) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! // The first `?` is the lock's error, the second the work's.
//! locks.with("indexer", async |_guard| rebuild_index().await).await??;
//!
//! let guard = locks.acquire("indexer").await?;
//! guard.run(rebuild_index()).await??;
//! # Ok(())
//! # }
//! ```
//!
//! Use [`Guard::lost`] in a `select!`, and [`Guard::signal`] in other tasks. Do not block the runtime: it renews the lease.
//!
//! # Protect data with a fence
//!
//! No signal stops a write that is already sent. A [`fence`] at the resource does: it refuses a token if it has seen a
//! greater one.
//!
//! ```
//! use cerrojo::fence::file::FencedFile;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! // A fence accepts one store's tokens only, and `memory:` is a new store in each run. So take a new file.
//! let folder = tempfile::tempdir()?;
//! let account = FencedFile::at(folder.path().join("account.txt"));
//! let first = locks.acquire("account").await?;
//! let old_grant = (first.token(), first.store_id());
//! first.release().await?;
//!
//! let second = locks.acquire("account").await?;
//! account.under(&second).update(|_old| "100").await?;
//! assert!(account.under(old_grant).update(|_old| "0").await.is_err()); // A late write is refused.
//! # Ok(())
//! # }
//! ```
//!
//! For data in the lock's own store, use [`Postgres::transaction`], [`Etcd::held_key`] or [`ZooKeeper::held_node`].
//!
//! # Share a name
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! let reading = locks.acquire("catalog").shared().await?; // Beside other readers, and never beside a writer.
//! let permit = locks.acquire("gpu").permits(1, 4).await?; // One of four.
//! let both = locks.acquire_all(["account/7", "account/9"]).await?; // All or none, without a deadlock.
//! let device = locks.acquire_any(["gpu/0", "gpu/1"]).await?; // The first that is free.
//! # Ok(())
//! # }
//! ```
//!
//! Requests enter in the order in which they came. [`Locker::lead`] elects a leader, and [`Locker::leaders`] follows the result.
//!
//! # Pass a lock among many tasks
//!
//! If many tasks want one name for a short time, [`passing`](LockRequest::passing) saves most calls to the store.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! let token = locks.acquire("stock/42").passing().with(async |guard| guard.token()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # No upgrade, no re-entrancy
//!
//! A writer can become a reader with [`Guard::downgrade`]. A reader cannot become a writer, and nobody takes a name twice.
//! A request that would wait for its caller's own hold fails at once, as [`ErrorKind::Contended`]:
//!
//! | The request is made | It fails |
//! |---|---|
//! | inside the work of [`Locker::with`], [`Locker::lead`] or [`Guard::run`] | always |
//! | by the task that acquired the hold, as a writer beside its reader or the reverse | unless the hold is running other work, or the request says [`behind_own_holds`](LockRequest::behind_own_holds) |
//! | by that task, in any other case | if [`Options::guards_stay_in_task`] is set |
//!
//! In the last case the request waits by default, because a loop may hand each guard to a new task.
//!
//! # See who holds a lock
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! let _guard = locks.acquire("backup").await?;
//! assert!(locks.holder("backup").await?.is_some());
//! # Ok(())
//! # }
//! ```
//!
//! See also [`Locker::list`], [`Locker::waiters`], [`Locker::break_lock`] and [`Locker::break_waiter`]. [`watched`] names the
//! metrics, and logs go to `tracing`.
//!
//! # End the program
//!
//! When `main` returns, Cerrojo waits up to 2 s for releases that are left. After `std::process::exit` or a crash, a lock
//! can stay held until its TTL ends. To wait for all releases, drop the guards and call [`Locker::close`]:
//!
//! ```
//! # use std::time::Duration;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! # let locks = cerrojo::FencedLocker::connect("memory:").await?;
//! locks.close(cerrojo::Deadline::after(Duration::from_secs(10))).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Within those 2 s Cerrojo also finishes a `detach` that is under way, and detaches a lease whose `resume` was dropped. Guards that
//! are never dropped, as in a `static`, shorten the wait: it then lasts for the first release and at least 0.2 s more. On `local`, the
//! leases that a process renews end as soon as it exits, even if a `detach` or `resume` was under way.
//!
//! # With several runtimes
//!
//! Keep a Tokio runtime running while others depend on it, or use the [`blocking`] lockers, which have a thread of their own. A
//! current-thread runtime is idle between two calls of `block_on`.
//!
//! * A lease is renewed and released by the runtime that acquired it. While that runtime is idle, nothing renews the lease, and a
//!   release or detach on another runtime is [`ErrorKind::Indeterminate`] after 6 s. The end of one runtime releases no lock of another.
//! * `postgres`, `redis` and `redlock` have their connections on the runtime that opened the store. While that runtime is idle, calls
//!   on `postgres` fail, and the other two lose some seconds before they reconnect. The error says so if the locker was made there too.
//!
//! # After a fork
//!
//! Connect after the fork, in each process, on a runtime of that process. If the parent needs locks before it forks:
//!
//! * Its locks and waiters stay with it. In the child, an inherited guard says nothing about the lock: it is not renewed, and may
//!   look held until its validity ends. Its `release`, `detach` and `downgrade` fail with [`ErrorKind::Lost`]. Do not await a call that
//!   the parent has begun: it may never end.
//! * End the child with `exec` or `std::process::exit`. **Do not let it run or drop the parent's Tokio runtime.** Both processes share
//!   that runtime's sockets and events, so a call of the parent may time out, or the parent may hang. In a Redis Cluster, and on a
//!   connection that you gave to a fence, the parent could even get the answer to another call, such as a grant.
//! * Fork while no other thread starts or ends. At that moment Rust's standard library holds a global lock, and the child would hang
//!   on it. A `local` store has no thread left once it is closed.
//! * With ZooKeeper, a child cannot connect if the parent was already connected.
//!
//! # The names by subject
//!
//! | Subject | Names |
//! |---|---|
//! | Open a store | [`connect`], [`Options`], [`Drift`], [`init_store`], [`init_store_sql`], [`Initialized`], [`store_exists`], [`backend`] |
//! | Ask for a lock | [`LockRequest`], [`LockName`], [`Ttl`], [`Wait`], [`BoundTo`], [`IntoLockName`], [`IntoTtl`] |
//! | Hold it | [`Guard`], [`FencedGuard`], [`ApproximateGuard`], [`AnyGuard`], [`LeaseState`], [`LostSignal`] |
//! | Pass it among many tasks | [`LockRequest::passing`], [`PassingRequest`], [`PassingGuard`] |
//! | Protect data | [`fence`], [`FencingToken`], [`StoreId`], [`Claim`] |
//! | Shares, sets and leaders | [`Share`], [`Permits`], [`AcquireAll`], [`AcquireAny`], [`Guards`], [`JointSignal`], [`Leaders`], [`AfterTerm`] |
//! | Jobs that run once | [`Once`], [`OnceRequest`], [`Outcome`], [`RunResult`], [`JobInfo`], [`RunInfo`], [`RunState`], [`Occasion`], [`Forget`]; step by step: [`OnceSteps`], [`NextStep`], [`StartedRun`] |
//! | One lease in several processes | [`OwnerId`], [`Renewed`], [`AnyRenewed`], [`Delegated`], [`OwnerOrigin`] |
//! | Inspect and break | [`HolderInfo`], [`WaiterInfo`], [`Identity`], [`Activity`], [`Break`], [`watched`], [`record`] |
//! | Errors | [`Error`], [`ErrorKind`], [`Result`], [`InvalidName`], [`InvalidTtl`], [`InvalidShare`], [`InvalidId`] |
//! | Time | [`Deadline`], [`Instant`], [`UtcTime`], [`parse_duration`], [`clock`] |
//! | Generic code | [`Locker`], [`Acquire`], [`FencedStore`], [`ApproximateStore`], [`LockGuard`], [`Token`], [`NoToken`], [`Erased`], [`ErasedLease`] |
//! | Write a store | [`cas`], [`spi`], [`sessions`], [`FencedGrant`], [`conformance`] |
//!
//! # Features
//!
//! | Feature | Adds |
//! |---|---|
//! | `local` | the embedded store, with SQLite built in; **on by default** |
//! | `postgres` | the PostgreSQL store with TLS, and fence tables |
//! | `mysql` | the store in MySQL and MariaDB with TLS, and [fence tables](fence::mysql) there |
//! | `etcd` | the etcd store, with TLS |
//! | `zookeeper` | the ZooKeeper store, without TLS |
//! | `zookeeper-tls` | the ZooKeeper store with TLS; its driver also builds `aws-lc`, which is slow to compile |
//! | `kubernetes` | the store in the Leases of a Kubernetes cluster, with TLS and kubeconfig files |
//! | `redis` | the Redis and Redlock stores, with TLS, Sentinel and Cluster, and fences for keys |
//! | `object-store` | the store in a bucket of S3, Google or Azure, with TLS, and [the fence for objects](fence::object) |
//! | `http` | the locks of a `cerrojo serve`, with TLS |
//! | `tower` | [the fence for HTTP services](fence::http), and the layer for their clients |
//! | `cron` | [`Once::at`]: cron expressions and time zones |
//! | `blocking` | lockers for programs without async code |
//! | `record` | a [recorder](record) that writes a history for the judge of `cerrojo-lab`; for tests |
//! | `conformance` | the test suite for a store of your own |
//!
//! The `memory` store and the fences for files need no feature. SQLite and TLS need a C compiler, but no system library.
//!
//! [`memory`]: backend::memory
//! [`local`]: backend::local
//! [`postgres`]: backend::postgres
//! [`etcd`]: backend::etcd
//! [`zookeeper`]: backend::zookeeper
//! [`bucket`]: backend::bucket
//! [`redis`]: backend::redis
//! [`redlock`]: backend::redlock
//! [`Postgres::transaction`]: backend::postgres::Postgres::transaction
//! [`Etcd::held_key`]: backend::etcd::Etcd::held_key
//! [`ZooKeeper::held_node`]: backend::zookeeper::ZooKeeper::held_node

#![cfg_attr(docsrs, feature(doc_cfg))]

#[macro_use]
mod runtime;

pub mod backend;
pub mod cas;
#[cfg(feature = "kubernetes")]
mod cluster;
#[cfg(feature = "conformance")]
pub mod conformance;
pub mod fence;
mod keeper;
mod locks;
mod net;
#[cfg(feature = "object-store")]
mod objects;
#[cfg(feature = "record")]
pub mod record;
pub mod sessions;
pub mod spi;
mod system;
mod values;

pub use keeper::{
    delegation::OwnerOrigin,
    status::{LeaseState, LostSignal},
    watched,
};
#[cfg(feature = "blocking")]
pub use locks::blocking;
pub use locks::{
    any_guard::{AnyGuard, LockGuard},
    any_locker::AnyLocker,
    connect::{Initialized, connect, init_store, init_store_sql, store_exists},
    delegated::Delegated,
    fenced_locker::{ApproximateStore, FencedLocker, FencedStore},
    guard::{ApproximateGuard, FencedGuard, Guard},
    guards::{Guards, JointSignal},
    leaders::{AfterTerm, Leaders},
    locker::{Acquire, Locker},
    once::{
        OnceRequest, RunResult,
        steps::{NextStep, OnceSteps, Outcome, StartedRun},
    },
    options::Options,
    passing::{PassingGuard, PassingRequest},
    renewed::{AnyRenewed, Renewed},
    request::{IntoLockName, IntoTtl, LockRequest},
    sets::{AcquireAll, AcquireAny},
};
pub use runtime::clock::{self, Deadline, Instant};
pub use spi::{
    BoundTo, Break, Wait,
    erased::{Erased, ErasedLease},
};
pub use values::{
    activity::Activity,
    claim::Claim,
    duration::parse_duration,
    error::{Error, ErrorKind, Result},
    holder::{HolderInfo, Identity, WaiterInfo},
    job::{Forget, JobInfo, Occasion, RunInfo, RunState},
    name::{InvalidName, LockName},
    once::Once,
    owner::{InvalidId, OwnerId, StoreId},
    share::{InvalidShare, Permits, Share},
    token::{FencedGrant, FencingToken, NoToken, Token},
    utc::UtcTime,
    validity::{Drift, InvalidTtl, Ttl},
};
