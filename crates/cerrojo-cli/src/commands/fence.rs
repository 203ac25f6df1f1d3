//! `cerrojo fence`: the resource's side.

mod files;
#[cfg(feature = "serve")]
mod proxy;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod script;

use crate::{
    args::FenceCommand,
    exit::{Exit, Failure},
    output::Output,
};

pub(crate) async fn run(command: FenceCommand, output: Output) -> Result<Exit, Failure> {
    match command {
        FenceCommand::Admit(args) => files::admit(args, output).await,
        FenceCommand::Write(args) => files::write(args, output).await,
        FenceCommand::Append(args) => files::append(args, output).await,
        FenceCommand::Records(args) => files::records(&args, output).await,
        FenceCommand::Show(args) => files::show(&args, output).await,
        FenceCommand::Adopt(args) => files::adopt(&args, output).await,
        #[cfg(feature = "postgres")]
        FenceCommand::Sql(args) => script::sql(args, output),
        #[cfg(feature = "redis")]
        FenceCommand::Lua => script::lua(output),
        #[cfg(feature = "serve")]
        FenceCommand::Proxy(args) => return proxy::run(args, output).await,
        #[cfg(feature = "serve")]
        FenceCommand::Reopen(args) => proxy::reopen(args, output).await,
    }
    .map(|()| Exit::Success)
}
