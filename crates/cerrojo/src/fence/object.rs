//! An object in S3, Google Cloud Storage, Azure Blob Storage or a folder that only the newest holder changes.
//!
//! The lock may be in any fenced store. The fence is the object's first line, and each change is a write on the condition that the
//! object is still as it was read. So a request that comes late finds another version, and is refused.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use cerrojo::fence::object::FencedObject;
//! # let folder = tempfile::tempdir()?;
//! # let url = format!("file://{}/count", folder.path().display());
//! # let locks = cerrojo::FencedLocker::new(cerrojo::backend::memory::Memory::new());
//! let count = FencedObject::at(&url)?; // Such as s3://data/count.
//! let guard = locks.acquire("count").await?;
//! count.under(&guard).update(|old| [old.unwrap_or_default(), b"I"].concat()).await?;
//! assert_eq!(count.under(&guard).read().await?, Some(b"I".to_vec()));
//! # Ok(())
//! # }
//! ```
//!
//! For data that other programs must find unchanged, use [`FencedObject::behind_head`]. Never delete the object by other means: the
//! fence would be gone with it.

mod access;
mod error;
mod fenced;
mod head;

pub use self::{error::ObjectError, fenced::FencedObject, head::ObjectState};
