//! `cerrojo show`: who holds a lock, and who waits for it.

mod follow;

use cerrojo::{AnyLocker, HolderInfo, LockName, WaiterInfo};
use serde_json::{Value, json};

use crate::{
    args::ShowArgs,
    escape,
    exit::{Exit, Failure},
    output::{self, Output},
    store,
};

pub(crate) async fn run(args: &ShowArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    let name = &args.name;
    if args.follow {
        return follow::run(name, args.every, store, output).await;
    }
    let look = async |store: &AnyLocker| {
        Ok((store.holders(name).await?, store::waiters(store, name).await?))
    };
    let (holders, waiters) = store::with(store, output, look).await?;
    match output.is_json() {
        true => print_json(name, &holders, waiters.as_deref(), output)?,
        false => print_text(name, &holders, &waiters.unwrap_or_default(), output)?,
    }
    Ok(if holders.is_empty() { Exit::Free } else { Exit::Success })
}

fn print_text(
    name: &LockName,
    holders: &[HolderInfo],
    waiters: &[WaiterInfo],
    output: Output,
) -> Result<(), Failure> {
    if holders.is_empty() {
        output.free(name)?;
    }
    holders.iter().try_for_each(|holder| output.holder(holder))?;
    for (waiter, place) in waiters.iter().zip(1_usize..) {
        output::text(&(escape::line(&format!("  place {place}: {waiter}")) + "\n"))?;
    }
    Ok(())
}

/// One line for each holder, as programs count them. The first one also has the queue.
fn print_json(
    name: &LockName,
    holders: &[HolderInfo],
    waiters: Option<&[WaiterInfo]>,
    output: Output,
) -> Result<(), Failure> {
    let mut first = holders.first().map_or_else(|| output::free_json(name), output::holder_json);
    if let Value::Object(fields) = &mut first {
        fields.insert("waiting".to_owned(), json!(waiters.map(<[_]>::len)));
        fields.insert(
            "waiters".to_owned(),
            json!(waiters.map(|all| all.iter().map(output::waiter_json).collect::<Value>())),
        );
    }
    output.answer(String::new, || first)?;
    holders.iter().skip(1).try_for_each(|holder| output.holder(holder))
}
