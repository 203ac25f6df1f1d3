//! `cerrojo show`: who holds a lock.

use crate::{
    args::ShowArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

pub(crate) async fn run(args: &ShowArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    let holder = store::with(store, output, async |store| Ok(store.holder(&args.name).await?));
    match holder.await? {
        Some(holder) => output.holder(&holder).map(|()| Exit::Success),
        None => output.free(&args.name).map(|()| Exit::Free),
    }
}
