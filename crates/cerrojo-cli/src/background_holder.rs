//! The background holder of `cerrojo acquire --pid`: a process that holds a lock for as long as another process runs.
//!
//! It is this same program, started with [`ARGUMENT`] and a channel to its parent.
//! Its order comes over the channel, because the store's URL may contain a password. It reports its wait on the caller's
//! stderr, and answers on the channel. It then releases the lock, unless its parent confirms that the grant was printed.
//!
//! Only the named process is watched, not its descendants; a stopped process counts as running. After a `release` or a
//! `break --now`, the background holder ends at its next renewal.
//!
//! The released names `--keeper-of`, `lock-keeper` and `keeper_pid` mean this process, not the library's keeper.

use std::{
    ffi::CStr,
    io,
    process::{Child, ExitCode},
    time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, BoundTo, Deadline, Instant, LockName, Ttl, clock};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync;

use crate::{
    args::{AcquireArgs, LockArgs},
    exit::Failure,
    grant::Grant,
    names::Names,
    output::Output,
    request::{self, CommandRequest},
    stderr, store,
    system::{self, AsyncChannel, End},
};

/// The first argument of a background holder. The lock's name and the process id follow, for people who list processes.
const ARGUMENT: &str = "--keeper-of";

/// Differs from the program's name, so that on Linux background holders survive a kill of `cerrojo` by name.
const NAME: &CStr = c"lock-keeper";
/// How long to wait for stderr to be flushed.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// After a loss, how long the release is retried.
const RELEASE_LIMIT: Duration = Duration::from_secs(5);

/// After a loss, how often the store is asked whether the lease has ended.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs as a background holder if started as one.
pub(crate) fn hidden() -> Option<ExitCode> {
    let first = std::env::args_os().nth(1)?;
    (first == ARGUMENT).then(main)
}

/// The parent's handle to a background holder process.
pub(crate) struct BackgroundHolder {
    channel: AsyncChannel,
    /// Never reaped here: the background holder outlives this program.
    _process: Child,
}

impl BackgroundHolder {
    pub(crate) fn start(order: &HoldOrder) -> Result<Self, Failure> {
        Self::try_start(order)
            .map_err(|error| Failure::system("cannot start the process that keeps the lock", error))
    }

    fn try_start(order: &HoldOrder) -> io::Result<Self> {
        let (ours, theirs) = system::pair()?;
        let mut command = system::this_program(ARGUMENT)?;
        command.args([&order.name, &order.pid.to_string()]);
        let process = system::start_in_background(command, theirs)?;
        Ok(Self { channel: AsyncChannel::new(ours)?, _process: process })
    }

    /// Sends the order and waits for the answer.
    pub(crate) async fn acquire(&self, order: &HoldOrder) -> Result<Answer, Failure> {
        self.channel.send(order).map_err(ended)?;
        let answer = self.channel.receive().await.map_err(ended)?;
        answer.ok_or_else(|| ended(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Confirms that the caller has the answer.
    pub(crate) fn confirm(&self) -> Result<(), Failure> {
        self.channel.send(&true).map_err(ended)
    }

    /// Makes the background holder release its lock or cancel its pending acquisition, and waits for its exit.
    pub(crate) async fn dismiss(self) {
        self.channel.hang_up();
        while let Ok(Some(_)) = self.channel.receive::<Value>().await {}
    }
}

fn ended(error: io::Error) -> Failure {
    Failure::system("the background process for --pid ended unexpectedly", error)
}

/// Runs as a background holder, to the end of the program.
fn main() -> ExitCode {
    let outcome = system::enter_background(NAME).and_then(|parent| {
        let runtime = crate::runtime::start()?;
        let served = runtime.block_on(serve(parent));
        runtime.shutdown_background();
        served
    });
    // The error is not reported: the parent sees that no answer came.
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn serve(parent: End) -> io::Result<()> {
    let channel = AsyncChannel::new(parent)?;
    let Some(order) = channel.receive::<HoldOrder>().await? else {
        return Ok(());
    };
    let mut watch = match Watch::of(order.pid) {
        Ok(watch) => watch,
        Err(failure) => return channel.send(&order.refusal(failure)),
    };
    // Connection attempts go on for as long as the wait for the lock may last.
    let store = tokio::select! {
        biased;
        () = watch.ended() => Err(not_running(order.pid)),
        () = hung_up(&channel) => return Ok(()),
        store = connect(&order, order.ttl()?) => store,
    };
    match store {
        Ok(store) => {
            // The caller's folder may be removed or unmounted meanwhile.
            if !store::has_relative_paths(&order.store) {
                std::env::set_current_dir("/")?;
            }
            acquire_and_keep(&order, &store, &channel, &mut watch).await?;
            // After one TTL a release is no longer useful.
            drop(store.close(Deadline::after(order.ttl()?.get())).await);
            Ok(())
        }
        Err(failure) => channel.send(&order.refusal(failure)),
    }
}

async fn connect(order: &HoldOrder, ttl: Ttl) -> Result<AnyLocker, Failure> {
    let pid = u32::try_from(order.pid).ok();
    store::connect_for(&order.store, &order.lock_args, Some(ttl), pid, order.output).await
}

async fn acquire_and_keep(
    order: &HoldOrder,
    store: &AnyLocker,
    channel: &AsyncChannel,
    watch: &mut Watch,
) -> io::Result<()> {
    let names = Names::from(&order.name()?);
    let request = order.request(&names)?;
    // Whatever comes first: dropping the acquisition makes it leave the store's queue.
    let guard = tokio::select! {
        biased;
        () = watch.ended() => Err(not_running(order.pid)),
        () = hung_up(channel) => return Ok(()),
        held = request.acquire(store, order.output) => held.and_then(request::only).map_err(Failure::from),
    };
    match guard {
        Ok(guard) => hand_out_and_keep(order, (store, guard), channel, watch).await,
        Err(failure) => channel.send(&order.refusal(failure)),
    }
}

/// Keeps the lock only if the parent confirms the grant.
async fn hand_out_and_keep(
    order: &HoldOrder,
    (store, guard): (&AnyLocker, AnyGuard),
    channel: &AsyncChannel,
    watch: &mut Watch,
) -> io::Result<()> {
    let answered = channel.send(&order.grant(&guard));
    if answered.is_ok() && matches!(channel.receive::<bool>().await, Ok(Some(true))) {
        close_stderr().await?;
        tokio::select! {
            () = watch.ended() => {}
            () = guard.lost() => return release_after_script(store, guard, watch).await,
        }
    }
    // The result cannot be reported any more. An unknown outcome is retried until the store is closed.
    drop(guard.release().await);
    Ok(())
}

/// Runs after a loss. The script is not told of the loss, and relies on the validity that it was given. So a broken
/// lock is released only when the script ends. This returns sooner if the store shows that the lease has ended.
async fn release_after_script(
    store: &AnyLocker,
    guard: AnyGuard,
    watch: &mut Watch,
) -> io::Result<()> {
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

/// A shell that reads stderr to its end must not wait for the background holder.
async fn close_stderr() -> io::Result<()> {
    let _ = clock::within(FLUSH_LIMIT, stderr::flushed()).await;
    system::close_stderr()
}

/// Ready when the parent is gone. No message is expected before that.
async fn hung_up(channel: &AsyncChannel) {
    drop(channel.receive::<Value>().await);
}

/// The lock that a background holder must acquire and keep.
#[derive(Deserialize, Serialize)]
pub(crate) struct HoldOrder {
    store: String,
    name: String,
    share: String,
    ttl_ms: u64,
    lock_args: LockArgs,
    pid: i32,
    output: Output,
}

/// The result of the background holder's acquisition.
#[derive(Deserialize, Serialize)]
pub(crate) enum Answer {
    /// A line for stdout.
    Granted(String),
    Refused {
        code: i32,
        /// A line for stderr, unless conflicts are hidden.
        why: Option<String>,
    },
}

impl HoldOrder {
    pub(crate) fn new(args: AcquireArgs, pid: i32, store: &str, output: Output) -> Self {
        Self {
            store: store.to_owned(),
            name: args.name.to_string(),
            share: args.share.get().to_string(),
            ttl_ms: crate::output::millis(args.ttl.get()),
            lock_args: args.lock_args,
            pid,
            output,
        }
    }

    fn name(&self) -> io::Result<LockName> {
        self.name.as_str().try_into().map_err(io::Error::other)
    }

    fn ttl(&self) -> io::Result<Ttl> {
        Ttl::millis(self.ttl_ms).map_err(io::Error::other)
    }

    /// The lease is bound to both processes. If only the background holder dies, the lock stays held until its TTL ends.
    fn request<'a>(&'a self, names: &'a Names) -> io::Result<CommandRequest<'a>> {
        let watched = u32::try_from(self.pid).map_err(io::Error::other)?;
        let processes = vec![watched, std::process::id()];
        let bound_to = BoundTo::All { processes, groups: Vec::new() };
        let share = self.share.parse().map_err(io::Error::other)?;
        Ok(CommandRequest { names, share, ttl: self.ttl()?, lock_args: &self.lock_args, bound_to })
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

fn not_running(pid: i32) -> Failure {
    Failure::usage(format!("process {pid} of --pid is not running: nothing was acquired"))
}

/// The process of `--pid`. A thread waits for its end.
struct Watch(sync::watch::Receiver<()>);

impl Watch {
    /// The process must be running.
    fn of(pid: i32) -> Result<Self, Failure> {
        let unwatchable = |error| Failure::system("cannot watch the process of --pid", error);
        // The id of a process that has ended may have become ours.
        let is_ours = u32::try_from(pid) == Ok(std::process::id());
        let process = system::Watch::open(pid).map_err(unwatchable)?.filter(|_| !is_ours);
        let process = process.ok_or_else(|| not_running(pid))?;
        let (alive, watch) = sync::watch::channel(());
        let wait = move || {
            let _alive = alive;
            process.wait();
        };
        std::thread::Builder::new().name("watch".to_owned()).spawn(wait).map_err(unwatchable)?;
        Ok(Self(watch))
    }

    /// Ready when the process has ended. May be dropped and called again.
    async fn ended(&mut self) {
        while self.0.changed().await.is_ok() {}
    }
}
