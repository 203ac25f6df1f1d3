//! Fenced locks in S3, Google Cloud Storage, Azure Blob Storage or a folder: one object for each name, changed by conditional writes.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let url = format!("file://{}", folder.path().display());
//! use cerrojo::{FencedLocker, backend::bucket::Bucket};
//!
//! Bucket::builder(&url).init().await?; // Once, for a URL such as s3://jobs/locks.
//! let locks = FencedLocker::new(Bucket::connect(&url).await?);
//! let guard = locks.acquire("nightly-report").await?;
//! println!("token {}", guard.token());
//! # Ok(())
//! # }
//! ```
//!
//! A bucket sends no notifications, so waiters poll.
//! `docs/backends/bucket.md` has the URL, the credentials and the costs. The locks are those of [`cas`](crate::cas). In the
//! source, `bucket/keys.rs` describes the stored objects.

mod backend;
mod builder;
mod keys;
mod place;

pub use self::{
    backend::{Bucket, BucketLease},
    builder::Builder,
};
