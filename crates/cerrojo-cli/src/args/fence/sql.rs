//! The arguments of `cerrojo fence sql`.

use crate::args::examples;

/// Print the SQL of a trigger that refuses writes to a PostgreSQL table without a valid token
///
/// A program presents its token with `SET LOCAL cerrojo.token = TOKEN`, and its store with `cerrojo.store_id`. One that
/// cannot be changed gets both from PGOPTIONS. A stale token fails with SQLSTATE CR002, and a missing one with CR007.
///
/// Apply the SQL as the table's owner. It is safe to repeat with the same options.
/// `SELECT cerrojo.fence_unprotect('TABLE')` removes the trigger.
#[derive(Debug, clap::Args)]
#[command(after_help = examples::help(examples::SQL))]
pub(crate) struct SqlArgs {
    /// The table, written as in SQL: account, shop.account or '"Account"'
    pub(crate) table: String,

    /// Keep one fence for each value of this column, and not one for the whole table
    #[arg(long, value_name = "COLUMN")]
    pub(crate) by: Option<String>,

    /// The fence's name; tables with one name share a fence [default: SCHEMA.TABLE]
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: Option<String>,

    /// Let this role raise the fence before a read, with cerrojo.fence_check; may be repeated
    #[arg(long, value_name = "ROLE")]
    pub(crate) grant: Vec<String>,

    /// The schema for the fences and their functions
    #[arg(long, value_name = "NAME", default_value = "cerrojo")]
    pub(crate) schema: String,
}
