//! `cerrojo run`: a command under one lock or several.
//!
//! [`Run`] lists the steps in their order. `request.rs` acquires the locks, and `runner.rs` runs the command under them.
//! `run/once.rs` adds the steps of a job that runs once.

mod minimum_hold;
mod once;

use std::{ops::ControlFlow, time::Duration};

use cerrojo::{AnyLocker, BoundTo, Error, ErrorKind, Instant, LeaseState, Once};

use self::{minimum_hold::MinimumHold, once::OnceJob};
use crate::{
    args::RunArgs,
    exit::{Exit, Failure},
    guardian::GuardianHandle,
    names::Names,
    output::Output,
    request::{CommandRequest, Held},
    runner::{Job, Runner, is_loss, tokens, warn_of_failures},
    signals::{self, Waited, unless_interrupted},
    store,
    system::{Children, Signals},
};

/// A run that has a command.
struct Run<'a> {
    args: &'a RunArgs,
    job: Job<'a>,
    once: Option<Once>,
}

pub(crate) async fn run(args: RunArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    args.check()?;
    let (names, once) = (&args.names()?, args.once()?);
    if let Some(hold) = args.hold_at_least {
        store::check_minimum_hold(store, hold, args.job.ttl, &args.lock_args)?;
    }
    store::check_label(store, args.lock_args.label.as_deref())?;
    names.iter().for_each(|name| output.check_name(name));
    let outcome = match &args.job.words() {
        Some(words) => {
            let job = Job {
                names,
                args: &args.job,
                words,
                on_lost: args.on_lost,
                store,
                run: None,
                output,
            };
            Run { args: &args, job, once }.with_guardian().await
        }
        None => without_command(&args, names, store, output).await,
    };
    outcome.map_err(|failure| failure.with_conflict_code(args.lock_args.conflict_exit_code))
}

impl Run<'_> {
    async fn with_guardian(&self) -> Result<Exit, Failure> {
        let mut children = signals::watch_children()?;
        let signals = signals::catch()?;
        let guardian = GuardianHandle::start(self.job.names.first(), self.job.words)?;
        let outcome = self.connect_and_run(&guardian, signals, &mut children).await;
        guardian.close(&mut children).await;
        outcome
    }

    /// The guardian starts while the store is opened: both are needed before the lock can be asked for.
    async fn connect_and_run(
        &self,
        guardian: &GuardianHandle,
        mut signals: Signals,
        children: &mut Children,
    ) -> Result<Exit, Failure> {
        let RunArgs { lock_args, hold_at_least, job, .. } = self.args;
        let ttl = hold_at_least.is_none().then_some(job.ttl);
        let store = store::connect_to_acquire(self.job.store, lock_args, ttl, self.job.output);
        let both = async { tokio::try_join!(store, guardian.started()) };
        let (store, group) = match unless_interrupted(&mut signals, both).await {
            Waited::Ready(both) => both?,
            Waited::Interrupted(signal) => return Ok(signal.into()),
        };
        let mut runner = Runner::new(guardian, group, &mut signals, children);
        let outcome = self.under_lock(&store, &mut runner).await;
        runner.close(&store, &outcome, self.job.output).await;
        outcome
    }

    async fn under_lock(
        &self,
        store: &AnyLocker,
        runner: &mut Runner<'_>,
    ) -> Result<Exit, Failure> {
        let Run { args, job, once } = self;
        let (names, share, ttl) = (job.names, args.share.get(), job.args.ttl);
        // With `--hold-at-least` the lease must outlive all processes, so it is bound to none.
        let bound_to = args.hold_at_least.map_or(runner.bound_to(), |_| BoundTo::Nothing);
        let request = CommandRequest { names, share, ttl, lock_args: &args.lock_args, bound_to };
        let mut once =
            once.as_ref().map(|once| OnceJob::new(store, once, args, job)).transpose()?;
        // When a signal comes first, dropping the acquisition makes it leave the store's queue.
        let acquire = async {
            match &once {
                Some(once) => once.acquire(&request).await,
                None => request.acquire(store, job.output).await.map(ControlFlow::Continue),
            }
        };
        let held = match step(runner, acquire).await? {
            ControlFlow::Continue(held) => held,
            ControlFlow::Break(exit) => return Ok(exit),
        };
        let names = &names.held(&held);
        let (output, is_quiet) = (job.output, args.lock_args.quiet);
        let since = Instant::now();
        let hold = |length| MinimumHold { store, names, ttl, length, since, output, is_quiet };
        let (hold, tokens) = (args.hold_at_least.map(hold), tokens(&held));
        // After an early return the guards are dropped, and closing the store waits for their release.
        if let Some(hold) = &hold {
            let check = async { hold.check(&held).await.map(ControlFlow::Continue) };
            if let ControlFlow::Break(exit) = step(runner, check).await? {
                return Ok(exit);
            }
        }
        if let Some(once) = &mut once
            && let ControlFlow::Break(exit) = step(runner, once.start(&held)).await?
        {
            return Ok(exit);
        }
        let job = Job { names, run: once.as_ref().and_then(OnceJob::run), ..*job };
        let (has_expired_since, ended) = match (&once, runner.run(&job, &held).await) {
            (Some(once), Ok(ended)) => {
                let ended = once.judge(ended, runner);
                (once.end(&ended, &held, runner).await, Ok(ended))
            }
            (_, ended) => (false, ended),
        };
        // The command is gone by now, so the next holder may come.
        let released = match (hold, &ended) {
            (Some(hold), Ok(ended)) if hold.applies_after(ended) => hold.keep(held, runner).await,
            _ => runner.release(held).await,
        };
        job.conclude(ended, if has_expired_since { Ok(()) } else { released }, &tokens)
    }
}

/// A step before the command. The step itself, or a signal, may end the run with an exit code.
async fn step<T>(
    runner: &mut Runner<'_>,
    work: impl Future<Output = cerrojo::Result<ControlFlow<Exit, T>>>,
) -> Result<ControlFlow<Exit, T>, Failure> {
    match runner.meanwhile(work).await? {
        Waited::Ready(next) => Ok(next?),
        Waited::Interrupted(signal) => Ok(ControlFlow::Break(signal.into())),
    }
}

/// Holds the locks until a signal arrives. There is no command to terminate, so no guardian is needed.
async fn without_command(
    args: &RunArgs,
    names: &Names,
    store: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let mut signals = signals::catch()?;
    let connect = store::connect_to_acquire(store, &args.lock_args, Some(args.job.ttl), output);
    let store = match unless_interrupted(&mut signals, connect).await {
        Waited::Ready(store) => store?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let outcome = hold_until_signal(args, names, &store, &mut signals, output).await;
    match (outcome, store::try_close(&store).await) {
        // The lock was held, and the release has failed.
        (Ok(Exit::Success), Err(error)) => Err(error.into()),
        (outcome, _) if is_loss(&outcome) => outcome,
        (outcome, closed) => {
            closed.err().iter().for_each(|error| output.warning(error));
            outcome
        }
    }
}

async fn hold_until_signal(
    args: &RunArgs,
    names: &Names,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    let (share, ttl, lock_args) = (args.share.get(), args.job.ttl, &args.lock_args);
    let request = CommandRequest { names, share, ttl, lock_args, bound_to: BoundTo::ThisProcess };
    let acquire = request.acquire(store, output);
    let held = match unless_interrupted(signals, acquire).await {
        Waited::Ready(held) => held?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let names = &names.held(&held);
    if !lock_args.quiet {
        output.only_holding(names);
    }
    // The reader may be slow. Meanwhile the lock is renewed and signals are handled.
    let kept = tokio::select! {
        biased;
        Err(failure) = print(&held, names, output) => Err(failure),
        never = warn_of_failures(&held, Duration::ZERO, output) => match never {},
        kept = until_interrupted(names, &held, signals) => kept,
    };
    let released = held.release().await;
    kept?;
    match released {
        Err(error) if error.kind() == ErrorKind::Lost => Err(error.into()),
        // A release with an unknown outcome is retried until the store is closed. Closing reports the result.
        _ => Ok(Exit::Success),
    }
}

/// One line for each name, in the user's order.
async fn print(held: &Held, names: &Names, output: Output) -> Result<(), Failure> {
    for guard in names.iter().filter_map(|name| held.get(name)) {
        output.held(guard).await?;
    }
    Ok(())
}

/// A signal is the normal way to end the hold, so it is no failure.
async fn until_interrupted(
    names: &Names,
    held: &Held,
    signals: &mut Signals,
) -> Result<(), Failure> {
    match unless_interrupted(signals, held.lost()).await {
        Waited::Interrupted(_) => Ok(()),
        Waited::Ready(()) => {
            let lost = held.iter().find(|guard| guard.state() == LeaseState::Lost);
            let name = lost.map_or(names.first(), |guard| guard.name());
            let token = tokens(lost);
            let message =
                format!("the lease of `{name}` is lost{token}: someone else may hold the lock");
            Err(Error::new(ErrorKind::Lost, message).into())
        }
    }
}
