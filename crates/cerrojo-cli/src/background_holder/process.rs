//! The background holder itself.

use std::{
    ffi::CStr,
    fs::File,
    io,
    os::{fd::AsFd, unix::net::UnixStream},
    process::ExitCode,
    time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, BoundTo, Deadline, Instant, LockName, Ttl, clock};
use serde_json::Value;

use super::{
    Answer, HoldOrder,
    channel::Channel,
    watch::{self, Watch},
};
use crate::{
    exit::{Exit, Failure},
    grant::Grant,
    names::Names,
    reexec::close_inherited,
    request::{self, LockRequest},
    stderr, store, waiting,
};

/// Differs from the program's name, so that background holders survive a kill of `cerrojo` by name.
const NAME: &CStr = c"lock-keeper";
/// How long to wait for stderr to be flushed.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// For how long the background holder of a lost lease tries to release it.
const RELEASE_LIMIT: Duration = Duration::from_secs(5);

/// How often the background holder of a lost lease asks whether that has ended.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs as a background holder, to the end of the program.
pub(super) fn main() -> ExitCode {
    let outcome = daemonize().and_then(|()| {
        let runtime = crate::runtime::start()?;
        let served = runtime.block_on(serve());
        runtime.shutdown_background();
        served
    });
    // The error is not reported: the parent sees that no answer came.
    ExitCode::from(if outcome.is_ok() { Exit::Success.code() } else { Exit::System.code() })
}

/// Starts a new session, out of reach of terminal signals, and closes the caller's descriptors.
fn daemonize() -> io::Result<()> {
    rustix::process::setsid()?;
    rustix::thread::set_name(NAME)?;
    close_inherited()
}

async fn serve() -> io::Result<()> {
    let mut channel = Channel::new(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))?;
    let mut watch = Watch::new(io::stdout().as_fd().try_clone_to_owned()?)?;
    let Some(order) = channel.receive::<HoldOrder>().await? else {
        return Ok(());
    };
    // Connection attempts go on for as long as the wait for the lock may last.
    let store = tokio::select! {
        biased;
        () = watch.ended() => Err(watch::gone(order.pid)),
        () = channel.hung_up() => return Ok(()),
        store = connect(&order) => store,
    };
    match store {
        Ok(store) => {
            // The caller's folder may be removed or unmounted meanwhile.
            if !store::has_relative_paths(&order.store) {
                std::env::set_current_dir("/")?;
            }
            acquire_and_keep(&order, &store, &mut channel, &mut watch).await?;
            // After one TTL a release is no longer useful.
            drop(store.close(Deadline::after(order.ttl()?.get())).await);
            Ok(())
        }
        Err(failure) => channel.send(&order.refusal(failure)).await,
    }
}

async fn connect(order: &HoldOrder) -> Result<AnyLocker, Failure> {
    let pid = u32::try_from(order.pid).ok();
    store::connect_for(&order.store, &order.lock_args, pid, order.output).await
}

async fn acquire_and_keep(
    order: &HoldOrder,
    store: &AnyLocker,
    channel: &mut Channel,
    watch: &mut Watch,
) -> io::Result<()> {
    let names = Names::from(&order.name()?);
    let request = order.request(&names)?;
    // Whatever comes first: dropping the acquisition makes it leave the store's queue.
    let guard = tokio::select! {
        biased;
        () = watch.ended() => Err(watch::gone(order.pid)),
        () = channel.hung_up() => return Ok(()),
        held = waiting::acquire(store, &request, order.output) => held.and_then(request::only).map_err(Failure::from),
    };
    match guard {
        Ok(guard) => hand_out_and_keep(order, (store, guard), channel, watch).await,
        Err(failure) => channel.send(&order.refusal(failure)).await,
    }
}

/// Keeps the lock only if the parent confirms the grant.
async fn hand_out_and_keep(
    order: &HoldOrder,
    (store, guard): (&AnyLocker, AnyGuard),
    channel: &mut Channel,
    watch: &mut Watch,
) -> io::Result<()> {
    let answered = channel.send(&order.grant(&guard)).await;
    if answered.is_ok() && matches!(channel.receive::<bool>().await, Ok(Some(true))) {
        close_stderr().await?;
        tokio::select! {
            () = watch.ended() => {}
            () = guard.lost() => return outlast(store, guard, watch).await,
        }
    }
    // The result cannot be reported any more. An unknown outcome is retried until the store is closed.
    drop(guard.release().await);
    Ok(())
}

/// The script is not told of a loss, and relies on the validity that it was given. So a broken lock is released only when the script ends.
/// The background holder stays until then, or until the store shows that the lease has ended.
async fn outlast(store: &AnyLocker, guard: AnyGuard, watch: &mut Watch) -> io::Result<()> {
    let (name, owner) = (guard.name().clone(), guard.owner());
    drop(guard);
    let may_be_held = async || match store.holders(&name).await {
        Ok(holders) => holders.iter().any(|holder| holder.owner == owner.short()),
        Err(error) => store::is_outage(&error),
    };
    let lease_ends = async {
        while may_be_held().await {
            clock::sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        () = watch.ended() => {
            let (end, release) = (Instant::now() + RELEASE_LIMIT, async || store.release(&name, owner).await);
            drop(store::retry_until(end, release).await);
        }
        () = lease_ends => {}
    }
    Ok(())
}

/// Redirects stderr to /dev/null, so that a shell that reads it to the end does not wait for the background holder.
async fn close_stderr() -> io::Result<()> {
    let _ = clock::within(FLUSH_LIMIT, stderr::flushed()).await;
    let null = File::options().write(true).open("/dev/null")?;
    Ok(rustix::stdio::dup2_stderr(&null)?)
}

impl HoldOrder {
    fn name(&self) -> io::Result<LockName> {
        self.name.as_str().try_into().map_err(io::Error::other)
    }

    fn ttl(&self) -> io::Result<Ttl> {
        Ttl::millis(self.ttl_ms).map_err(io::Error::other)
    }

    /// The lease is bound to both processes. If only the background holder dies, the lock stays held until its TTL ends.
    fn request<'a>(&'a self, names: &'a Names) -> io::Result<LockRequest<'a>> {
        let watched = u32::try_from(self.pid).map_err(io::Error::other)?;
        let processes = vec![watched, std::process::id()];
        let bound_to = BoundTo::All { processes, groups: Vec::new() };
        let share = self.share.parse().map_err(io::Error::other)?;
        Ok(LockRequest { names, share, ttl: self.ttl()?, lock_args: &self.lock_args, bound_to })
    }

    fn grant(&self, guard: &AnyGuard) -> Answer {
        let mut grant = Grant::acquired(guard).json();
        if let Value::Object(grant) = &mut grant {
            grant.insert("kept_until_pid".to_owned(), self.pid.into());
            grant.insert("keeper_pid".to_owned(), std::process::id().into());
        }
        Answer::Granted(grant.to_string())
    }

    fn refusal(&self, failure: Failure) -> Answer {
        let failure = failure.with_conflict_code(self.lock_args.conflict_exit_code);
        let is_hidden = failure.is_conflict() && self.lock_args.hides_conflict(self.output);
        let why = (!is_hidden).then(|| self.output.failure_text(&failure));
        Answer::Refused { code: failure.exit().code(), why }
    }
}
