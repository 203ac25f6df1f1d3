//! The background holder of `cerrojo acquire --pid`: a process that holds a lock for as long as another process runs.
//!
//! It is this same program, started with [`ARGUMENT`], a socket as stdin and the pidfd of the watched process as stdout.
//! Its order comes over the socket, because the store's URL may contain a password. It reports its wait on the caller's
//! stderr, and answers on the socket. It then releases the lock, unless its parent confirms that the grant was printed.
//!
//! Only the named process is watched, not its descendants; a stopped process counts as running. After a `release` or a
//! `break --now`, the background holder ends at its next renewal.
//!
//! The released names `--keeper-of`, `lock-keeper` and `keeper_pid` mean this process, not the library's keeper.

use std::{
    ffi::CStr,
    fs::File,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
    process::{Child, ExitCode, Stdio},
    time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, BoundTo, Deadline, Instant, LockName, Ttl, clock};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::unix::{OwnedReadHalf, OwnedWriteHalf},
    sync,
};

use crate::{
    args::{AcquireArgs, LockArgs},
    exit::{Exit, Failure},
    grant::Grant,
    names::Names,
    output::Output,
    reexec::{close_inherited, this_program},
    request::{self, CommandRequest},
    stderr, store,
};

/// The first argument of a background holder. The lock's name and the process id follow, for people who list processes.
const ARGUMENT: &str = "--keeper-of";

/// Differs from the program's name, so that background holders survive a kill of `cerrojo` by name.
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
    channel: Channel,
    /// Never reaped here: the background holder outlives this program.
    _process: Child,
}

impl BackgroundHolder {
    /// Starts a background holder that watches the order's process. That process must be running.
    pub(crate) fn start(order: &HoldOrder) -> Result<Self, Failure> {
        let pidfd = open_pidfd(order.pid)?;
        let (ours, theirs) = UnixStream::pair().map_err(unstarted)?;
        let process = this_program(ARGUMENT)
            .map_err(unstarted)?
            .args([&order.name, &order.pid.to_string()])
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::from(pidfd))
            .spawn()
            .map_err(unstarted)?;
        let channel = Channel::new(ours).map_err(unstarted)?;
        Ok(Self { channel, _process: process })
    }

    /// Sends the order and waits for the answer.
    pub(crate) async fn acquire(&mut self, order: &HoldOrder) -> Result<Answer, Failure> {
        self.channel.send(order).await.map_err(ended)?;
        let answer = self.channel.receive().await.map_err(ended)?;
        answer.ok_or_else(|| ended(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Confirms that the caller has the answer.
    pub(crate) async fn confirm(&mut self) -> Result<(), Failure> {
        self.channel.send(&true).await.map_err(ended)
    }

    /// Makes the background holder release its lock or cancel its pending acquisition, and waits for its exit.
    pub(crate) async fn dismiss(self) {
        self.channel.close().await;
    }
}

fn unstarted(error: io::Error) -> Failure {
    Failure::system("cannot start the process that keeps the lock", error)
}

fn ended(error: io::Error) -> Failure {
    Failure::system("the background process for --pid ended unexpectedly", error)
}

/// Runs as a background holder, to the end of the program.
fn main() -> ExitCode {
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
        () = watch.ended() => Err(not_running(order.pid)),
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
        () = watch.ended() => Err(not_running(order.pid)),
        () = channel.hung_up() => return Ok(()),
        held = request.acquire(store, order.output) => held.and_then(request::only).map_err(Failure::from),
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

/// Redirects stderr to /dev/null, so that a shell that reads it to the end does not wait for the background holder.
async fn close_stderr() -> io::Result<()> {
    let _ = clock::within(FLUSH_LIMIT, stderr::flushed()).await;
    let null = File::options().write(true).open("/dev/null")?;
    Ok(rustix::stdio::dup2_stderr(&null)?)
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
        code: u8,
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

/// The socket between a background holder and its parent. Each line is one JSON value.
struct Channel {
    incoming: Lines<BufReader<OwnedReadHalf>>,
    outgoing: OwnedWriteHalf,
}

impl Channel {
    fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let (incoming, outgoing) = tokio::net::UnixStream::from_std(socket)?.into_split();
        Ok(Self { incoming: BufReader::new(incoming).lines(), outgoing })
    }

    async fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        self.outgoing.write_all(&line).await
    }

    /// The next value; `None` when the other side is gone. May be dropped and called again.
    async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let line = self.incoming.next_line().await?;
        Ok(line.map(|line| serde_json::from_str(&line)).transpose()?)
    }

    /// Ready when the other side is gone. No message is expected before that.
    async fn hung_up(&mut self) {
        drop(self.receive::<serde_json::Value>().await);
    }

    /// Hangs up, and waits until the other side has done so too.
    async fn close(mut self) {
        drop(self.outgoing);
        while let Ok(Some(_)) = self.incoming.next_line().await {}
    }
}

/// Opens the pidfd of a running process.
fn open_pidfd(pid: i32) -> Result<OwnedFd, Failure> {
    let id = Pid::from_raw(pid).ok_or_else(|| not_running(pid))?;
    // Without flags: kernels before 5.10 know none.
    let pidfd = pidfd_open(id, PidfdFlags::empty()).map_err(|error| match error {
        // The id of a thread gives INVAL or NOENT.
        Errno::SRCH | Errno::INVAL | Errno::NOENT => not_running(pid),
        _ => unwatchable(error.into()),
    })?;
    if has_ended(&pidfd).map_err(unwatchable)? { Err(not_running(pid)) } else { Ok(pidfd) }
}

/// A zombie counts as ended.
fn has_ended(pidfd: &OwnedFd) -> io::Result<bool> {
    let mut fds = [PollFd::new(pidfd, PollFlags::IN)];
    Ok(poll(&mut fds, Some(&Timespec::default()))? > 0)
}

fn not_running(pid: i32) -> Failure {
    Failure::usage(format!("process {pid} of --pid is not running: nothing was acquired"))
}

fn unwatchable(error: io::Error) -> Failure {
    Failure::system("cannot watch the process of --pid", error)
}

/// The process of `--pid`, watched through a pidfd, which is safe from pid reuse. A thread polls the pidfd.
struct Watch(sync::watch::Receiver<()>);

impl Watch {
    fn new(pidfd: OwnedFd) -> io::Result<Self> {
        let (alive, watch) = sync::watch::channel(());
        std::thread::Builder::new().name("watch".to_owned()).spawn(move || {
            let _alive = alive;
            while poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], None) == Err(Errno::INTR) {}
        })?;
        Ok(Self(watch))
    }

    /// Ready when the process has ended. May be dropped and called again.
    async fn ended(&mut self) {
        while self.0.changed().await.is_ok() {}
    }
}
