//! `cerrojo ls`: the locks that are held.

use cerrojo::{AnyLocker, HolderInfo, LockName};

use crate::{
    args::LsArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

/// Holders per request, so that memory is bounded for any number of locks.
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
    if let Some(prefix) = prefix
        && let Some(holder) = store.holder(prefix).await?
    {
        output.holder(&holder)?;
    }
    let mut after = prefix.cloned();
    loop {
        let page = store.list(after.as_ref(), PAGE).await?;
        let wanted = page.iter().take_while(|holder| matches(prefix, holder));
        let shown = print(wanted, output)?;
        if page.is_empty() || shown < page.len() {
            return Ok(Exit::Success);
        }
        after = page.last().map(|holder| holder.name.clone());
    }
}

fn print<'a>(
    holders: impl Iterator<Item = &'a HolderInfo>,
    output: Output,
) -> Result<usize, Failure> {
    let mut shown = 0;
    for holder in holders {
        output.holder(holder)?;
        shown += 1;
    }
    Ok(shown)
}

fn matches(prefix: Option<&LockName>, holder: &HolderInfo) -> bool {
    prefix.is_none_or(|prefix| holder.name.as_str().starts_with(prefix.as_str()))
}
