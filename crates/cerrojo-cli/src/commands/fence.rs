//! `cerrojo fence`: the resource's side.

mod access;
mod files;
#[cfg(feature = "object-store")]
mod objects;
#[cfg(feature = "serve")]
mod proxy;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod script;

use std::path::Path;

use crate::{
    args::FenceCommand,
    exit::{Exit, Failure},
    output::Output,
};

pub(crate) async fn run(command: FenceCommand, output: Output) -> Result<Exit, Failure> {
    if matches!(&command, FenceCommand::Lower(args) if !args.yes) {
        return Err(Failure::usage(
            "nothing was done. Stop all holders that use this fence, and add --yes. It then admits \
             any token of its store, even a stale one",
        ));
    }
    if let Some(url) = path_of(&command).and_then(as_url) {
        return on_object(url, &command, output).await.map(|()| Exit::Success);
    }
    match command {
        FenceCommand::Admit(args) => files::admit(args, output).await,
        FenceCommand::Write(args) => files::write(&args, output).await,
        #[cfg(feature = "object-store")]
        FenceCommand::Read(args) => return objects::read(&args, output).await,
        #[cfg(feature = "object-store")]
        FenceCommand::Delete(args) => objects::delete(&args, output).await,
        FenceCommand::Append(args) => files::append(&args, output).await,
        FenceCommand::Records(args) => files::records(&args, output).await,
        FenceCommand::Show(args) => files::show(&args, output).await,
        FenceCommand::Adopt(args) => files::adopt(&args, output).await,
        FenceCommand::Lower(args) => files::lower(&args, output).await,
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

fn path_of(command: &FenceCommand) -> Option<&Path> {
    match command {
        FenceCommand::Admit(args) => Some(&args.state),
        FenceCommand::Write(args) => Some(&args.write.file),
        FenceCommand::Append(args) => Some(&args.file),
        FenceCommand::Records(args) => Some(&args.log),
        FenceCommand::Show(args) => Some(&args.path),
        FenceCommand::Adopt(args) => Some(&args.path),
        FenceCommand::Lower(args) => Some(&args.path),
        #[allow(unreachable_patterns, reason = "the other commands need features")]
        _ => None,
    }
}

/// The path as a URL, if it looks like one. A misspelt URL must give an error: as a path it would name a file without a
/// fence.
fn as_url(path: &Path) -> Option<&str> {
    let text = path.to_str()?;
    let (scheme, rest) = text.split_once(":/")?;
    (!scheme.contains('/') && (rest.starts_with('/') || scheme == "file")).then_some(text)
}

#[cfg(feature = "object-store")]
async fn on_object(url: &str, command: &FenceCommand, output: Output) -> Result<(), Failure> {
    match command {
        FenceCommand::Write(args) => objects::write(url, args, output).await,
        FenceCommand::Show(_) => objects::show(url, output).await,
        FenceCommand::Adopt(args) => objects::adopt(url, args.store_id, &args.busy, output).await,
        FenceCommand::Lower(args) => objects::lower(url, &args.busy, output).await,
        _ => Err(Failure::usage(
            "this command takes a file. For an object, use `fence read`, `write`, `delete`, `show`, `adopt` or `lower`",
        )),
    }
}

#[cfg(not(feature = "object-store"))]
async fn on_object(_: &str, _: &FenceCommand, _: Output) -> Result<(), Failure> {
    Err(Failure::usage(
        "a fenced object needs the feature `object-store`, which this build does not have",
    ))
}
