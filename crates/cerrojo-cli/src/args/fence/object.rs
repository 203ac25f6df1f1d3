//! The arguments of the commands of `cerrojo fence` that only objects have.

use super::grant::{FenceGrantArgs, FenceWaitArgs};
use crate::exit;

/// Print the data of a fenced object, if the token is admitted; exits with 1 if it has none
///
/// Under `cerrojo run` the token and the store id come from the environment. After this read, no older holder can
/// change the data.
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
