//! `cerrojo break`: takes a lock from its holders, or from one of them; or removes a waiter.

use cerrojo::{AnyLocker, Break, HolderInfo, LockName, Result};
use serde_json::{Value, json};

use crate::{
    args::BreakArgs,
    escape,
    exit::{Exit, Failure},
    output::{self, Output},
    store,
};

pub(crate) async fn run(args: &BreakArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    if !args.yes {
        return Err(unconfirmed(args));
    }
    if let Some(id) = &args.waiter {
        return remove_waiter(&args.name, id, store, output).await;
    }
    let when = if args.now { Break::Now } else { Break::AtExpiry };
    let take = async |store: &AnyLocker| {
        let Some(id) = &args.holder else {
            return Ok((break_all(store, &args.name, when).await?, false));
        };
        let broken = store.break_holder(&args.name, id, when).await?;
        let is_waiter = broken.is_none()
            && store
                .waiters(&args.name)
                .await
                .is_ok_and(|all| all.iter().any(|waiter| waiter.id == *id));
        Ok((broken.into_iter().collect(), is_waiter))
    };
    let (broken, is_waiter) = store::with(store, output, take).await?;
    if broken.is_empty() {
        return nobody(args, is_waiter, output).map(|()| Exit::Free);
    }
    for mut holder in broken {
        // Some stores report the state before the break, others the state after it.
        holder.broken = true;
        output.answer(|| sentence(&holder, when), || json(&holder, when))?;
    }
    Ok(Exit::Success)
}

async fn remove_waiter(
    name: &LockName,
    id: &str,
    store: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let removed =
        store::with(store, output, async |store| Ok(store.break_waiter(name, id).await?)).await?;
    let human = || match &removed {
        Some(waiter) => escape::line(&format!("removed from the queue of {name}: {waiter}")),
        None => escape::line(&format!("{name} has no waiter {id}")),
    };
    output.answer(
        human,
        || json!({"name": name.as_str(), "waiter": removed.as_ref().map(output::waiter_json)}),
    )?;
    Ok(if removed.is_some() { Exit::Success } else { Exit::Free })
}

/// Breaks all holders, and returns them. The store returns only the earliest, so the others are listed just before the
/// break.
async fn break_all(store: &AnyLocker, name: &LockName, when: Break) -> Result<Vec<HolderInfo>> {
    // A record that cannot be read may still be broken.
    let before = store.holders(name).await.unwrap_or_default();
    let Some(earliest) = store.break_lock(name, when).await? else { return Ok(Vec::new()) };
    let others = before.into_iter().skip_while(|holder| holder.owner != earliest.owner).skip(1);
    Ok([earliest.clone()].into_iter().chain(others).collect())
}

fn nobody(args: &BreakArgs, is_waiter: bool, output: Output) -> Result<(), Failure> {
    let name = &args.name;
    let Some(id) = &args.holder else { return output.free(name) };
    let json = || json!({"name": name.as_str(), "holder": null});
    let advice = if is_waiter { ": that is a waiter, which --waiter removes" } else { "" };
    output.answer(|| escape::line(&format!("{name} has no holder {id}{advice}")), json)
}

fn unconfirmed(args: &BreakArgs) -> Failure {
    if let Some(id) = &args.waiter {
        return Failure::usage(format!(
            "nothing was done. Add --yes to remove the waiter {id} from the queue of `{}`. It then gives up without the lock",
            args.name
        ));
    }
    let name = match &args.holder {
        Some(id) => format!("the hold {id} of `{}`", args.name),
        None => format!("`{}`", args.name),
    };
    Failure::usage(if args.now {
        format!(
            "nothing was done. Add --yes to free {name} at once. Its holder may still be \
             working, so only a fence protects the resource"
        )
    } else {
        format!(
            "nothing was done. Add --yes to break {name}. Its holder then cannot renew and \
             has to stop. The lock is free when the current validity ends"
        )
    })
}

fn sentence(holder: &HolderInfo, when: Break) -> String {
    let name = match holder.share.is_exclusive() {
        true => holder.name.to_string(),
        false => format!("a share of {}", holder.name),
    };
    let (ends_in, holder) = (holder.ends_in, output::one_holder(holder));
    let sentence = match (when, ends_in) {
        (Break::Now, _) => format!(
            "{name} is broken and free, it was {holder}. The holder may still be working: only a fence protects now"
        ),
        (Break::AtExpiry, Some(ends_in)) => format!(
            "{name} is broken, {holder}. It can no longer be renewed, and is free in {:.1} s at the latest",
            ends_in.as_secs_f64()
        ),
        (Break::AtExpiry, None) => {
            format!(
                "{name} is broken, {holder}. It can no longer be renewed, and is free when its validity ends. The store cannot tell when that is: where \
                 another program has locked it without an expiry, only --now frees it"
            )
        }
    };
    escape::line(&sentence)
}

fn json(holder: &HolderInfo, when: Break) -> Value {
    let free = match when {
        Break::Now => "now",
        Break::AtExpiry => "at_expiry",
    };
    json!({"name": holder.name.as_str(), "free": free, "holder": output::holder_json(holder)})
}
