//! `cerrojo acquire`: a lock that stays held after the program has ended.
//!
//! With `--owner` the request may be repeated, by the rule of the server's `/v1/acquire`. With `--pid` a background holder
//! takes the lock.

use std::{cell::Cell, env, error::Error as _, pin::pin, time::Duration};

use cerrojo::{
    AnyGuard, AnyLocker, BoundTo, Error, ErrorKind, OwnerId, OwnerOrigin, Result, Wait, clock,
    spi::Request,
};

use crate::{
    args::AcquireArgs,
    background_holder::{Answer, BackgroundHolder, HoldOrder},
    enclosing::OuterHolds,
    exit::{Exit, Failure},
    grant::Grant,
    names::Names,
    output::{self, Output},
    progress::{Awaited, with_progress},
    request::{self, CommandRequest, retry_while_total_differs},
    signals::{self, Waited, unless_interrupted},
    stderr, store,
    system::{self, Signals},
};

/// How long the program waits at its end for a background holder to release its lock.
const DISMISS_LIMIT: Duration = Duration::from_secs(5);

pub(crate) async fn run(args: AcquireArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    output.check_name(&args.name);
    store::check_label(store, args.lock_args.label.as_deref())?;
    let owner = args.owner()?;
    let signals = signals::catch()?;
    let code = args.lock_args.conflict_exit_code;
    let outcome = match args.pid {
        Some(pid) => keep(HoldOrder::new(args, pid, store, output), signals).await,
        None => acquire_and_detach(&args, owner, store, signals, output).await,
    };
    outcome.map_err(|failure| failure.with_conflict_code(code))
}

/// Acquires the lock and detaches the lease, which then lasts until its TTL ends.
async fn acquire_and_detach(
    args: &AcquireArgs,
    owner: Option<OwnerId>,
    store: &str,
    mut signals: Signals,
    output: Output,
) -> Result<Exit, Failure> {
    // This process is gone in a moment; its parent is the script that has the lock.
    let store = store::connect_for(store, &args.lock_args, None, system::parent(), output);
    let store = match unless_interrupted(&mut signals, store).await {
        Waited::Ready(store) => store?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let outcome = match owner {
        Some(owner) => for_named_owner(args, owner, &store, &mut signals, output).await,
        None => for_new_owner(args, &store, &mut signals, output).await,
    };
    store::close(&store, output).await;
    outcome
}

async fn for_named_owner(
    args: &AcquireArgs,
    owner: OwnerId,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    match find_or_acquire(args, owner, store, signals, output).await? {
        Waited::Ready(grant) => deliver(&grant.json().to_string(), signals).await,
        Waited::Interrupted(signal) => Ok(signal.into()),
    }
}

/// Finds the owner's grant, or acquires the lock with that id. No failure releases it: an earlier call may have handed it out.
async fn find_or_acquire(
    args: &AcquireArgs,
    owner: OwnerId,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Waited<Grant>> {
    let (names, share) = (Names::from(&args.name), args.share.get());
    let request = Request::new(args.name.clone(), args.ttl).with_share(share);
    let request = request.with_owner(owner).with_identity(store.identity().clone());
    let (lock_args, asking) = (&args.lock_args, Cell::new(false));
    let ask = async {
        let outer_holds = OuterHolds::read(store, &names, share, lock_args).await?;
        // Beside the hold of an enclosing run, a request must not queue up.
        let wait = if outer_holds.shared_names().next().is_none() {
            lock_args.waiting()
        } else {
            Wait::No
        };
        let ask = || async {
            if request.is_cancelled() {
                return Err(Error::new(ErrorKind::Contended, "a signal has ended the wait"));
            }
            asking.set(true);
            let lease =
                store.acquire_for(request.clone().with_wait(wait), OwnerOrigin::Named).await;
            asking.set(false);
            lease
        };
        retry_while_total_differs(lock_args, ask).await.map_err(|error| outer_holds.explain(error))
    };
    let awaited = Awaited { store, names: &names, share };
    let mut ask = pin!(with_progress(awaited, lock_args, output, ask));
    let lease = match unless_interrupted(signals, &mut ask).await {
        Waited::Ready(lease) => lease?,
        Waited::Interrupted(signal) => {
            // Only a request that runs to its end leaves the store's queue.
            request.cancel_handle().cancel();
            if asking.get() {
                drop(ask.await);
            }
            return Ok(Waited::Interrupted(signal));
        }
    };
    let grant = Grant::delegated(&args.name, &lease);
    if lease.is_in_session() {
        lease.detach().await?;
    }
    Ok(Waited::Ready(grant))
}

/// Unless the grant is printed, the caller has no owner id to release with, so the lock is released here.
async fn for_new_owner(
    args: &AcquireArgs,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    // Dropping the acquisition makes it leave the store's queue.
    let guard = match unless_interrupted(signals, acquire(args, store, output)).await {
        Waited::Ready(guard) => guard.map_err(with_advice)?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let grant = Grant::acquired(&guard);
    if let Err(error) = guard.detach().await {
        let is_released = release(store, &grant, output).await;
        return Err(unconfirmed(error, &grant, is_released).into());
    }
    let outcome = deliver(&grant.json().to_string(), signals).await;
    if !matches!(outcome, Ok(Exit::Success)) {
        release(store, &grant, output).await;
    }
    outcome
}

/// Releases a grant that the caller will not get. False, with a warning: it may still be held.
async fn release(store: &AnyLocker, grant: &Grant, output: Output) -> bool {
    match store.release(&grant.name, grant.owner).await {
        Err(error) if error.kind() != ErrorKind::Lost => {
            output.warning(&error);
            false
        }
        _ => true,
    }
}

/// The library's error for a detach promises retries, but this program releases the lock and ends.
fn unconfirmed(error: Error, grant: &Grant, is_released: bool) -> Error {
    if error.kind() != ErrorKind::Indeterminate {
        return error;
    }
    let (name, holder) = (&grant.name, grant.owner.short());
    let result = if is_released {
        "so it was released (try again)".to_owned()
    } else {
        format!(
            "and it may stay taken until its TTL ends (to end the hold, run `cerrojo break` with that name and `--holder {holder} --now --yes`)"
        )
    };
    let cause = error.source().map(|cause| format!(": {}", output::chain(cause)));
    let cause = cause.unwrap_or_default();
    Error::new(
        error.kind(),
        format!("the store did not confirm the hold on `{name}`, {result}{cause}"),
    )
}

/// The lease is bound to no process, because the user has named none.
async fn acquire(args: &AcquireArgs, store: &AnyLocker, output: Output) -> Result<AnyGuard> {
    let AcquireArgs { name, share, ttl, lock_args, .. } = args;
    let (names, share) = (&Names::from(name), share.get());
    let request = CommandRequest { names, share, ttl: *ttl, lock_args, bound_to: BoundTo::Nothing };
    request::only(request.acquire(store, output).await?)
}

/// Succeeds when the answer is written. A signal ends the wait for a slow reader.
async fn deliver(answer: &str, signals: &mut Signals) -> Result<Exit, Failure> {
    match unless_interrupted(signals, output::deliver(answer)).await {
        Waited::Ready(delivered) => delivered.map(|()| Exit::Success),
        Waited::Interrupted(signal) => Ok(signal.into()),
    }
}

/// Starts a background holder for `--pid`, and prints its answer.
async fn keep(order: HoldOrder, mut signals: Signals) -> Result<Exit, Failure> {
    let holder = BackgroundHolder::start(&order)?;
    match unless_interrupted(&mut signals, holder.acquire(&order)).await {
        Waited::Ready(answer) => conclude(answer?, holder, &mut signals).await,
        Waited::Interrupted(signal) => {
            dismiss(holder).await;
            Ok(signal.into())
        }
    }
}

/// The background holder keeps the lock only after a confirmation that the caller has the grant.
async fn conclude(
    answer: Answer,
    holder: BackgroundHolder,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    match answer {
        Answer::Refused { code, why } => {
            why.iter().for_each(|why| stderr::print(why));
            Ok(Exit::Child(code))
        }
        Answer::Granted(grant) => match deliver(&grant, signals).await {
            Ok(Exit::Success) => holder.confirm().map(|()| Exit::Success),
            outcome => {
                dismiss(holder).await;
                outcome
            }
        },
    }
}

/// Waits until the background holder has left the queue or released the lock. If it is slow, it finishes after we exit.
async fn dismiss(holder: BackgroundHolder) {
    let _ = clock::within(DISMISS_LIMIT, holder.dismiss()).await;
}

/// Adds advice to a refusal by the owner in `CERROJO_OWNER`. The variable does not name the owner of a request: all
/// children of a script inherit it, and each of them would get the same lock.
fn with_advice(error: Error) -> Error {
    let ours = env::var("CERROJO_OWNER").ok().and_then(|id| id.trim().parse::<OwnerId>().ok());
    let own_hold =
        error.holder().filter(|holder| ours.is_some_and(|ours| ours.short() == holder.owner));
    let Some(holder) = own_hold else { return error };
    let message = format!(
        "`{}` is taken by the owner in CERROJO_OWNER (to get its grant again, pass the id with --owner)",
        holder.name
    );
    Error::new(error.kind(), message).with_holder(Some(holder.clone()))
}
