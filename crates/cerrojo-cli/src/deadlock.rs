//! The runs around this process, whose locks it would wait for without end.

use std::{env, time::Duration};

use cerrojo::{AnyLocker, Error, ErrorKind, LockName, OwnerId, Result, clock};

/// How long the look may take: the lock itself may be waited for for less.
const LIMIT: Duration = Duration::from_secs(1);

/// By this `cerrojo run` tells its command who holds the locks around it: the first digits of the owner ids, the innermost last.
pub(crate) const OWNERS: &str = "CERROJO_LOCK_HOLDERS";

/// The same list with one more run.
pub(crate) fn with(owner: OwnerId) -> String {
    let mut owners = owners();
    owners.push(owner.short());
    owners.join(" ")
}

/// Refuses a lock that ends only when this process has ended. Whatever else is wrong shows when the lock is asked for.
pub(crate) async fn check(store: &AnyLocker, name: &LockName) -> Result<()> {
    let owners = owners();
    if owners.is_empty() {
        return Ok(());
    }
    match clock::within(LIMIT, store.holder(name)).await {
        Ok(Ok(Some(holder))) if owners.contains(&holder.owner) => {
            let message = format!(
                "`{name}` is held by the `cerrojo run` around this command, which would wait for itself"
            );
            Err(Error::new(ErrorKind::Contended, message).with_holder(Some(holder)))
        }
        _ => Ok(()),
    }
}

fn owners() -> Vec<String> {
    let owners = env::var(OWNERS).unwrap_or_default();
    owners.split_whitespace().map(str::to_owned).collect()
}
