//! How the testbed logs in to its servers.

/// The superuser by which the testbed speaks to its servers and they to each other, through the unix socket: so that
/// a test may demand of everyone else whatever it likes.
pub(super) const TESTBED: &str = "testbed";

/// The database that every server has.
pub(super) const APP: &str = "app";

pub(super) fn url(user: &str, password: &str, address: &str, database: &str) -> String {
    format!("postgres://{user}:{password}@{address}/{database}")
}
