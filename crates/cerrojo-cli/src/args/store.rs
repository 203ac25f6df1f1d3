//! The arguments of `cerrojo store`.

use clap::Subcommand;

use crate::exit;

/// Set up a store
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    Init(InitArgs),
}

/// Create a store, or bring its tables up to date
///
/// For `postgres://`: the role in the URL creates the schema, its tables and functions in one transaction, and owns
/// them. For `s3://`, `gs://`, `az://` and `file://`: tries conditional writes, refuses a server that ignores them, and
/// writes the store's id. Other stores need no set-up: they are only opened, which creates the folder of `local:`.
///
/// This is safe to run again at any time, also while the store is in use.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct InitArgs {
    /// Let this role use the locks, with the least privileges needed; may be repeated
    #[arg(long, value_name = "ROLE")]
    pub(crate) grant: Vec<String>,

    /// Print the SQL instead of running it; no connection is made
    #[arg(long)]
    pub(crate) print: bool,
}
