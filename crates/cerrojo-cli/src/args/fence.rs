//! The arguments of `cerrojo fence`.

mod path;
#[cfg(feature = "serve")]
pub(super) mod proxy;
#[cfg(feature = "postgres")]
pub(super) mod sql;

use std::{env, path::PathBuf, time::Duration};

use cerrojo::{Share, StoreId, fence::PresentedToken};
use clap::Subcommand;

use self::path::file;
use super::duration::duration;
use crate::exit::{self, Failure};

/// Protect files, tables, keys and services from stale holders by checking the fencing token
#[derive(Debug, Subcommand)]
pub(crate) enum FenceCommand {
    Admit(AdmitArgs),
    Write(WriteArgs),
    /// Add stdin to a log as one record, if the token is admitted
    ///
    /// Under `cerrojo run` the token and the store id come from the environment. The record is durable when this command
    /// ends. A shared lock cannot append.
    #[command(after_help = exit::table())]
    Append(WriteArgs),
    Records(RecordsArgs),
    Show(FenceShowArgs),
    Adopt(AdoptArgs),
    #[cfg(feature = "postgres")]
    Sql(sql::SqlArgs),
    /// Print the Lua that fences a Redis script; its first lines say how to call it
    #[cfg(feature = "redis")]
    #[command(after_help = exit::table())]
    Lua,
    #[cfg(feature = "serve")]
    Proxy(proxy::ProxyArgs),
    #[cfg(feature = "serve")]
    Reopen(proxy::ReopenArgs),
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

/// Replace a file with the contents of stdin, if the token is admitted
///
/// Under `cerrojo run` the token and the store id come from the environment. All of stdin is read into memory first.
/// The replacement is atomic, and the new file is durable when this command ends. A shared lock cannot write.
///
/// FILE.fence stores the greatest token. FILE.fence.lock keeps other writers out during the write.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct WriteArgs {
    /// The file; a symbolic link is refused
    #[arg(value_parser = file())]
    pub(crate) file: PathBuf,

    /// The token
    #[arg(long, env = "CERROJO_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<PresentedToken>,

    /// The store that granted the token: tokens of other stores are refused
    #[arg(long, value_name = "ID", env = "CERROJO_STORE_ID", hide_env_values = true)]
    pub(crate) store_id: Option<StoreId>,

    #[command(flatten)]
    pub(crate) hold: FenceShareArgs,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Print the records of a log, each with a line end; this needs no token, and leaves the fence as it is
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct RecordsArgs {
    /// A log written by `fence append`
    #[arg(value_parser = file())]
    pub(crate) log: PathBuf,
}

/// Show the greatest token that a fence has admitted, the greatest that wrote, and their store
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct FenceShowArgs {
    /// A fenced file, or a fence's state file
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
    /// A fenced file, or a fence's state file
    #[arg(value_parser = file())]
    pub(crate) path: PathBuf,

    /// The store to adopt
    #[arg(long, value_name = "ID", env = "CERROJO_STORE_ID", hide_env_values = true)]
    pub(crate) store_id: StoreId,

    #[command(flatten)]
    pub(crate) busy: FenceWaitArgs,
}

/// Whose token it is: a reader's or a writer's.
#[derive(Debug, clap::Args)]
pub(crate) struct FenceShareArgs {
    /// How the token's lock is held: `shared` may only read; `exclusive` and permits such as `1/4` may write
    /// [default: CERROJO_LOCK_SHARE for a token of the enclosing run, otherwise exclusive]
    #[arg(long)]
    share: Option<Share>,
}

impl FenceShareArgs {
    pub(crate) fn present(&self, token: PresentedToken) -> Result<PresentedToken, Failure> {
        let share = self.share.map_or_else(|| share_in_run(token), Ok)?;
        Ok(if share == Share::Shared { token.as_reader() } else { token })
    }
}

/// The run's share says nothing about the token of another lock. Scripts set `CERROJO_TOKEN` themselves, so it proves nothing.
fn share_in_run(token: PresentedToken) -> Result<Share, Failure> {
    let tokens = (1..).map_while(|number| env::var(format!("CERROJO_TOKEN_{number}")).ok());
    let is_of_run = tokens
        .filter_map(|text| text.parse::<PresentedToken>().ok())
        .any(|own| own.get() == token.get());
    match env::var("CERROJO_LOCK_SHARE") {
        Ok(text) if is_of_run => {
            text.parse().map_err(|why| Failure::usage(format!("CERROJO_LOCK_SHARE: {why}")))
        }
        _ => Ok(Share::Exclusive),
    }
}

/// How long to wait for other users of the same fence.
#[derive(Debug, clap::Args)]
pub(crate) struct FenceWaitArgs {
    /// Wait at most this long while another process uses the fence, then exit with 75
    #[arg(short, long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) wait: Duration,
}
