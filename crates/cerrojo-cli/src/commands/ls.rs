//! `cerrojo ls`: the locks that are held.

use std::cell::Cell;

use cerrojo::{AnyLocker, HolderInfo, LockName};
use futures_util::{StreamExt, stream};

use crate::{
    args::LsArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

/// Names per request, so that memory is bounded for any number of locks.
const PAGE: usize = 500;
/// For how many names the holders and waiters are read at a time.
const CALLS_MAX: usize = 32;

pub(crate) async fn run(args: &LsArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    store::with(store, output, async |store| list(store, args.prefix(), output).await).await
}

async fn list(
    store: &AnyLocker,
    prefix: Option<&LockName>,
    output: Output,
) -> Result<Exit, Failure> {
    // A listing starts after a name, and all names with a prefix come right after the prefix itself.
    let mut page = match prefix {
        Some(prefix) => store.holder(prefix).await?.into_iter().collect(),
        None => Vec::new(),
    };
    let (mut after, has_queues) = (prefix.cloned(), &Cell::new(true));
    loop {
        let wanted = page.iter().take_while(|first| matches(prefix, first));
        let mut locks = stream::iter(wanted.clone())
            .map(|first| read(store, first, has_queues))
            .buffered(CALLS_MAX);
        while let Some(lock) = locks.next().await {
            let (holders, waiting) = lock?;
            holders.iter().try_for_each(|holder| output.awaited_holder(holder, waiting))?;
        }
        drop(locks);
        if wanted.count() < page.len() {
            return Ok(Exit::Success);
        }
        page = store.list(after.as_ref(), PAGE).await?;
        match page.last() {
            Some(last) => after = Some(last.name.clone()),
            None => return Ok(Exit::Success),
        }
    }
}

/// All holders of a name, of which a listing has only the first, and the number of its waiters.
async fn read(
    store: &AnyLocker,
    first: &HolderInfo,
    has_queues: &Cell<bool>,
) -> cerrojo::Result<(Vec<HolderInfo>, Option<usize>)> {
    let holders = match first.share.is_exclusive() {
        true => vec![first.clone()],
        false => store.holders(&first.name).await?,
    };
    let waiters = if has_queues.get() { store::waiters(store, &first.name).await? } else { None };
    has_queues.set(waiters.is_some());
    Ok((holders, waiters.map(|waiters| waiters.len())))
}

fn matches(prefix: Option<&LockName>, holder: &HolderInfo) -> bool {
    prefix.is_none_or(|prefix| holder.name.as_str().starts_with(prefix.as_str()))
}
