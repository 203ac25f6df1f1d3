//! Detects a deadlock: this process would wait for a lock that an enclosing `cerrojo run` holds.

use std::{env, time::Duration};

use cerrojo::{
    AnyLocker, Error, ErrorKind, HolderInfo, OwnerId, Result, Share, clock,
    spi::{Admission, Load},
};

use crate::names::Names;

/// The time limit of each question to the store. It is short, because the wait for the lock may be short too.
const LIMIT: Duration = Duration::from_secs(1);

/// The variable in which `cerrojo run` lists the enclosing runs: the first digits of their owner ids, the innermost
/// last.
pub(crate) const OWNERS: &str = "CERROJO_LOCK_HOLDERS";

/// The value of [`OWNERS`] with more owners.
pub(crate) fn owners_with(ours: impl Iterator<Item = OwnerId>) -> String {
    let mut owners = owners();
    owners.extend(ours.map(|owner| owner.short()));
    owners.join(" ")
}

/// Refuses a request that would wait for an enclosing run. Store errors are ignored here: the acquisition reports them.
///
/// Returns the enclosing holds beside which the request fits. It must not queue up for their names: whoever keeps it out
/// may be waiting for them.
pub(crate) async fn check(
    store: &AnyLocker,
    names: &Names,
    asked: Share,
) -> Result<Vec<HolderInfo>> {
    let (owners, mut beside) = (owners(), Vec::new());
    if owners.is_empty() {
        return Ok(beside);
    }
    for name in names.distinct() {
        let Ok(Ok(mut enclosing)) = clock::within(LIMIT, store.holders(name)).await else { break };
        enclosing.retain(|holder| owners.contains(&holder.owner));
        let load: Load = enclosing.iter().map(|holder| holder.share).collect();
        let Some(outer) = enclosing.pop() else { continue };
        match load.admits(asked) {
            Admission::Wait => return Err(waits_for(outer, asked)),
            Admission::Enter => beside.push(outer),
            Admission::OtherTotal(_) => {}
        }
    }
    Ok(beside)
}

fn waits_for(outer: HolderInfo, asked: Share) -> Error {
    let advice = match (outer.share, asked) {
        (Share::Exclusive, Share::Exclusive) => "",
        (Share::Exclusive, _) => " (that run holds all of it, so the command needs no second lock)",
        (Share::Shared, Share::Exclusive) => " (a reader cannot upgrade)",
        (Share::Permits(_), Share::Permits(_)) => " (ask for all permits in one request)",
        _ => " (holds of different kinds exclude each other)",
    };
    let message = format!(
        "`{}` is held by the `cerrojo run` that started this command, so waiting for it would be \
         a deadlock{advice}",
        outer.name
    );
    Error::new(ErrorKind::Contended, message).with_holder(Some(outer))
}

/// The error for a request that fits beside an enclosing run, but is refused.
pub(crate) fn behind(outer: HolderInfo) -> Error {
    let name = &outer.name;
    let message = match outer.share {
        Share::Shared => format!(
            "someone waits for `{name}` until the `cerrojo run` that started this command has \
             ended, so waiting behind them would be a deadlock"
        ),
        _ => format!(
            "the `cerrojo run` that started this command has permits of `{name}`, and no more are \
             free; if the others wait for that run, waiting behind them would be a deadlock \
             (ask for all permits in one request)"
        ),
    };
    Error::new(ErrorKind::Contended, message).with_holder(Some(outer))
}

fn owners() -> Vec<String> {
    let owners = env::var(OWNERS).unwrap_or_default();
    owners.split_whitespace().map(str::to_owned).collect()
}
