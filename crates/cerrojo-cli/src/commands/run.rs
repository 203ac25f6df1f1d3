//! `cerrojo run`: a command under one lock or several.

mod environment;
mod exec_error;
mod hold;
mod job;
mod minimum_hold;
mod release;
mod renewals;
mod runner;

use cerrojo::{AnyLocker, BoundTo, Instant};

use self::minimum_hold::MinimumHold;
pub(super) use self::{job::Job, release::is_answered, renewals::tokens, runner::Runner};
use crate::{
    args::RunArgs,
    exit::{Exit, Failure},
    guardian::GuardianHandle,
    output::Output,
    request::LockRequest,
    signals::{Children, Signals},
    store,
    waiting::{self, Waited, unless_interrupted},
};

/// A run that has a command.
struct Run<'a> {
    args: &'a RunArgs,
    job: Job<'a>,
}

pub(crate) async fn run(args: RunArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    args.check()?;
    let names = &args.names()?;
    if let Some(hold) = args.hold_at_least {
        store::limits::check_minimum_hold(store, hold, args.job.ttl, &args.lock_args)?;
    }
    store::limits::check_label(store, args.lock_args.label.as_deref())?;
    names.iter().for_each(|name| output.check_name(name));
    let outcome = match &args.job.words() {
        Some(words) => {
            let job = Job { names, args: &args.job, words, on_lost: args.on_lost, store, output };
            Run { args: &args, job }.with_guardian().await
        }
        None => hold::run(&args, names, store, output).await,
    };
    outcome.map_err(|failure| failure.with_conflict_code(args.lock_args.conflict_exit_code))
}

impl Run<'_> {
    async fn with_guardian(&self) -> Result<Exit, Failure> {
        let mut children = Children::watch()?;
        let signals = Signals::catch()?;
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
        let store =
            store::connect_to_acquire(self.job.store, &self.args.lock_args, self.job.output);
        let both = async { tokio::try_join!(store, guardian.started()) };
        let (store, group) = match unless_interrupted(&mut signals, both).await {
            Waited::Ready(both) => both?,
            Waited::Interrupted(signal) => return Ok(signal.into()),
        };
        let mut runner = Runner::new(guardian, group, &mut signals, children);
        let outcome = self.under_lock(&store, &mut runner).await;
        self.job.close(&store, &runner, &outcome).await;
        outcome
    }

    async fn under_lock(
        &self,
        store: &AnyLocker,
        runner: &mut Runner<'_>,
    ) -> Result<Exit, Failure> {
        let Run { args, job } = self;
        let (names, share, ttl) = (job.names, args.share.get(), job.args.ttl);
        // With `--hold-at-least` the lease must outlive all processes, so it is bound to none.
        let bound_to = args.hold_at_least.map_or(runner.bound_to(), |_| BoundTo::Nothing);
        let request = LockRequest { names, share, ttl, lock_args: &args.lock_args, bound_to };
        // When a signal comes first, dropping the acquisition makes it leave the store's queue.
        let acquire = waiting::acquire(store, &request, job.output);
        let held = match runner.meanwhile(acquire).await? {
            Waited::Ready(held) => held?,
            Waited::Interrupted(signal) => return Ok(signal.into()),
        };
        let names = &names.held(&held);
        let job = Job { names, ..*job };
        let (output, is_quiet) = (job.output, args.lock_args.quiet);
        let since = Instant::now();
        let hold = |length| MinimumHold { store, names, ttl, length, since, output, is_quiet };
        let (hold, tokens) = (args.hold_at_least.map(hold), tokens(&held));
        // After an early return the guards are dropped, and closing the store waits for their release.
        if let Some(hold) = &hold {
            match runner.meanwhile(hold.check(&held)).await? {
                Waited::Ready(checked) => checked?,
                Waited::Interrupted(signal) => return Ok(signal.into()),
            }
        }
        let ended = job.run(&held, runner).await;
        // The command is gone by now, so the next holder may come.
        let released = match (hold, &ended) {
            (Some(hold), Ok(ended)) if hold.applies_after(ended) => hold.keep(held, runner).await,
            _ => release::now(held, runner).await,
        };
        job.conclude(ended, released, &tokens)
    }
}
