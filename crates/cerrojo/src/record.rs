//! Writes a history of what lockers ask, hear and believe. `cerrojo-lab check FILE` judges it.
//!
//! Use it in tests. Each event is one blocking write to the file, which slows every call.
//!
//! ```
//! use cerrojo::{Options, record::{Access, Recorder}};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let file = folder.path().join("history.jsonl");
//! // All processes of one machine may share the file. Each needs a name of its own.
//! let recorder = Recorder::append_to(&file, "worker-1")?;
//! let locks = recorder.connect("memory:", Options::default()).await?.into_fenced()?;
//! let guard = locks.acquire("counter").await?;
//!
//! let write = recorder.begin(Access::write("counter", 6).replaces(5).token(guard.token()));
//! // ... the write itself ...
//! write.admitted();
//!
//! guard.release().await?;
//! recorder.check()?;
//! # assert_eq!(std::fs::read_to_string(file)?.lines().count(), 8);
//! # Ok(())
//! # }
//! ```
//!
//! `docs/lab/history.md` describes the file. An owner id appears there only by its first half.

mod access;
mod backend;
mod file;
mod lease;
mod recorder;

pub use access::{Access, OpenAccess};
pub use backend::Recorded;
pub use lease::RecordedLease;
pub use recorder::Recorder;
