//! The orders that the test's process sends to its clients, and their answers. Each is one line of text.

/// The first argument of a client. The others: the harness, the storage, the lock's store, and the client's history.
pub(crate) const CHILD: &str = "--fence-suite-child";

/// Breaks the lock, and takes it.
pub(crate) const TAKE_OVER: &str = "take over";
/// Breaks the lock, and takes it as a reader.
pub(crate) const TAKE_SHARED: &str = "take shared";
/// Takes the lock beside the readers who have it.
pub(crate) const JOIN_READERS: &str = "join readers";
/// Takes a lock in a store of this client alone, whose tokens count from 1.
pub(crate) const TAKE_ELSEWHERE: &str = "take elsewhere";
pub(crate) const READ: &str = "read";
pub(crate) const WRITE: &str = "write";
/// Writes under the guard before the newest.
pub(crate) const WRITE_LATE: &str = "write late";
/// Writes, but says [`CHECKED`] and freezes between the check and the act.
pub(crate) const WRITE_FROZEN: &str = "write frozen";
/// Takes over, reads and writes until it is killed, and answers each write. A seed follows.
pub(crate) const CROWD: &str = "crowd ";

pub(crate) const OK: &str = "ok";
pub(crate) const REFUSED: &str = "refused";
/// The outcome is unknown. The reason follows this prefix.
pub(crate) const UNKNOWN: &str = "unknown: ";
pub(crate) const CHECKED: &str = "checked";
