//! `cerrojo show`: who holds a lock.

mod follow;

use cerrojo::{AnyLocker, HolderInfo};

use crate::{
    args::ShowArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

pub(crate) async fn run(args: &ShowArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    if args.follow {
        return follow::run(&args.name, store, output).await;
    }
    let holders = async |store: &AnyLocker| Ok(store.holders(&args.name).await?);
    match store::with(store, output, holders).await?.as_slice() {
        [] => output.free(&args.name).map(|()| Exit::Free),
        holders => print(holders, output).map(|()| Exit::Success),
    }
}

/// One line for each holder.
pub(super) fn print(holders: &[HolderInfo], output: Output) -> Result<(), Failure> {
    holders.iter().try_for_each(|holder| output.holder(holder))
}
