//! The arguments of `cerrojo fence`. Those of its proxy are in `proxy.rs`.

use std::{path::PathBuf, time::Duration};

use cerrojo::{
    LockName, Share, StoreId,
    fence::{PresentedToken, state::DEFAULT_WAIT},
};
use clap::Subcommand;

use super::values::{duration, file};
use crate::exit;

/// Protect files, objects, tables, keys and services from stale holders by checking the fencing token
#[derive(Debug, Subcommand)]
pub(crate) enum FenceCommand {
    Admit(AdmitArgs),
    Write(ReplaceArgs),
    #[cfg(feature = "object-store")]
    Read(ReadArgs),
    #[cfg(feature = "object-store")]
    Delete(DeleteArgs),
    /// Add stdin to a log as one record, if the token is admitted
    ///
    /// Under `cerrojo run` the token and the store id come from the environment. The record is durable when this command
    /// ends. A shared lock cannot append. A log that was edited takes no record: this command then exits with 65.
    #[command(after_help = exit::table())]
    Append(WriteArgs),
    Records(RecordsArgs),
    Show(FenceShowArgs),
    Adopt(AdoptArgs),
    Lower(LowerArgs),
    #[cfg(feature = "postgres")]
    Sql(SqlArgs),
    /// Print the Lua that fences a Redis script; its first lines say how to call it
    #[cfg(feature = "redis")]
    #[command(after_help = exit::table())]
    Lua,
    #[cfg(feature = "serve")]
    Proxy(super::proxy::ProxyArgs),
    #[cfg(feature = "serve")]
    Reopen(super::proxy::ReopenArgs),
}

/// Ask a fence to admit a token; exits with 73 if a greater token was already admitted
///
/// The fence is a file, created with the first token. Call this at the first access under a lock, even for a read.
///
/// Under a shared lock the token is admitted as a reader's: it is refused only if a newer holder has written.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct AdmitArgs {
    /// The fence's state file; for a file written by `fence write` this is FILE.fence
    #[arg(value_parser = file())]
    pub(crate) state: PathBuf,

    /// The token, as in "$CERROJO_TOKEN"
    pub(crate) token: PresentedToken,

    /// The store that granted the token: tokens of other stores are refused
    #[arg(long, value_name = "ID", env = "CERROJO_STORE_ID", hide_env_values = true)]
    pub(crate) store_id: Option<StoreId>,

    #[command(flatten)]
    pub(crate) hold: FenceShareArgs,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Replace a file or an object with the contents of stdin, if the token is admitted
///
/// Under `cerrojo run` the token and the store id come from the environment. All of stdin is read into memory first.
/// The replacement is atomic, and the new file is durable when this command ends. A shared lock cannot write.
///
/// FILE.fence stores the greatest token. FILE.fence.lock keeps other writers out during the write.
///
/// FILE may be an object: s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY or file:///PATH. Its first line stores
/// the token, so read it with `fence read`.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    pub(crate) write: WriteArgs,

    /// For an object: write the data unchanged to KEY.data/ID, and only the fence to KEY
    #[arg(long)]
    pub(crate) head: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct WriteArgs {
    /// The file; a symbolic link is refused
    #[arg(value_parser = file())]
    pub(crate) file: PathBuf,

    #[command(flatten)]
    pub(crate) grant: FenceGrantArgs,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Print the records of a log, each with a line end; this needs no token, and leaves the fence as it is
///
/// It checks the whole log first. If that is damaged, it prints no record, says where, and exits with 65.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct RecordsArgs {
    /// A log written by `fence append`
    #[arg(value_parser = file())]
    pub(crate) log: PathBuf,
}

/// Show the greatest token that a fence has admitted, the greatest that wrote, their store, and their lock
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct FenceShowArgs {
    /// A fenced file, a log, a fence's state file, or the URL of a fenced object
    #[arg(value_parser = file())]
    pub(crate) path: PathBuf,
}

/// Make a fence accept the tokens of another store, after the store was replaced
///
/// The fence forgets the greatest token of the old store, so make sure that no holder from the old store is still
/// working.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct AdoptArgs {
    /// A fenced file, a log, a fence's state file, or the URL of a fenced object
    #[arg(value_parser = file())]
    pub(crate) path: PathBuf,

    /// The store to adopt
    #[arg(long, value_name = "ID", env = "CERROJO_STORE_ID", hide_env_values = true)]
    pub(crate) store_id: StoreId,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Make a fence forget its greatest token and its lock name, after a token of another lock has raised it too far
///
/// First stop all holders that use the fence: afterwards it admits any token of its store, even a stale one. The data
/// stays as it is.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct LowerArgs {
    /// A fenced file, a log, a fence's state file, or the URL of a fenced object
    #[arg(value_parser = file())]
    pub(crate) path: PathBuf,

    /// Confirm that all holders are stopped
    #[arg(short, long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// The grant that an access presents.
#[derive(Debug, clap::Args)]
pub(crate) struct FenceGrantArgs {
    /// The token
    #[arg(long, env = "CERROJO_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<PresentedToken>,

    /// The store that granted the token: tokens of other stores are refused
    #[arg(long, value_name = "ID", env = "CERROJO_STORE_ID", hide_env_values = true)]
    pub(crate) store_id: Option<StoreId>,

    #[command(flatten)]
    pub(crate) hold: FenceShareArgs,
}

/// Whose token it is: a reader's or a writer's, and of which lock.
#[derive(Debug, clap::Args)]
pub(crate) struct FenceShareArgs {
    /// How the token's lock is held: `shared` may only read; `exclusive` and permits such as `1/4` may write
    /// [default: the hold's own share for a token of an enclosing run, otherwise exclusive]
    #[arg(long)]
    pub(crate) share: Option<Share>,

    /// The token's lock, as in "$CERROJO_LOCK". The first writer that gives it binds the fence: it then refuses tokens
    /// with another name or with none
    #[arg(long, value_name = "NAME")]
    pub(crate) lock: Option<LockName>,
}

/// How long an access may wait.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct FenceWaitArgs {
    /// Wait at most this long while another process uses a file's fence, then exit with 75 [default: 10s]. For an
    /// object, the time limit of all requests together [default: 60s]
    #[arg(short, long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
}

impl FenceWaitArgs {
    pub(crate) fn for_file(&self) -> Duration {
        self.wait.unwrap_or(DEFAULT_WAIT)
    }
}

/// Print the data of a fenced object, if the token is admitted; exits with 1 if it has none
///
/// Under `cerrojo run` the token and the store id come from the environment. After this read, no older holder can
/// change the data.
#[cfg(feature = "object-store")]
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct ReadArgs {
    /// The object: s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY or file:///PATH
    pub(crate) url: String,

    /// Read without a token, and leave the fence as it is
    #[arg(long)]
    pub(crate) peek: bool,

    #[command(flatten)]
    pub(crate) grant: FenceGrantArgs,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Delete the data of a fenced object, if the token is admitted; the fence stays
#[cfg(feature = "object-store")]
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct DeleteArgs {
    /// The object: s3://BUCKET/KEY, gs://BUCKET/KEY, az://CONTAINER/KEY or file:///PATH
    pub(crate) url: String,

    #[command(flatten)]
    pub(crate) grant: FenceGrantArgs,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Print the SQL of a trigger that refuses writes to a PostgreSQL table without a valid token
///
/// A program presents its token with `SET LOCAL cerrojo.token = TOKEN`, and its store with `cerrojo.store_id`. One that
/// cannot be changed gets both from PGOPTIONS. A stale token fails with SQLSTATE CR002, and a missing one with CR007.
///
/// Apply the SQL as the table's owner. It is safe to repeat with the same options.
/// `SELECT cerrojo.fence_unprotect('TABLE')` removes the trigger.
#[cfg(feature = "postgres")]
#[derive(Debug, clap::Args)]
#[command(after_help = super::examples::help(super::examples::SQL))]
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
