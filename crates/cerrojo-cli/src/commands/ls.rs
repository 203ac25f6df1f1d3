//! `cerrojo ls`: the locks that are held.

use cerrojo::{AnyLocker, HolderInfo, LockName};

use super::show;
use crate::{
    args::LsArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

/// Names per request, so that memory is bounded for any number of locks.
const PAGE: usize = 500;

pub(crate) async fn run(args: &LsArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    store::with(store, output, async |store| list(store, args.prefix(), output).await).await
}

async fn list(
    store: &AnyLocker,
    prefix: Option<&LockName>,
    output: Output,
) -> Result<Exit, Failure> {
    // A listing starts after a name, and all names with a prefix come right after the prefix itself.
    if let Some(prefix) = prefix {
        show::print(&store.holders(prefix).await?, output)?;
    }
    let mut after = prefix.cloned();
    loop {
        let page = store.list(after.as_ref(), PAGE).await?;
        for first in &page {
            if !matches(prefix, first) {
                return Ok(Exit::Success);
            }
            print(store, first, output).await?;
        }
        match page.last() {
            Some(last) => after = Some(last.name.clone()),
            None => return Ok(Exit::Success),
        }
    }
}

/// A listing has only the first holder of each name.
async fn print(store: &AnyLocker, first: &HolderInfo, output: Output) -> Result<(), Failure> {
    match first.share.is_exclusive() {
        true => output.holder(first),
        false => show::print(&store.holders(&first.name).await?, output),
    }
}

fn matches(prefix: Option<&LockName>, holder: &HolderInfo) -> bool {
    prefix.is_none_or(|prefix| holder.name.as_str().starts_with(prefix.as_str()))
}
