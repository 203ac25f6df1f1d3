//! How the testbed logs in to its servers.

/// The user by which the testbed speaks to its servers and they to each other, and its password: so that a test may
/// give the default user any password or none.
pub(super) const TESTBED: (&str, &str) = ("testbed", "testbed");
