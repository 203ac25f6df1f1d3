//! `cerrojo lead`: runs a command on whichever candidate holds the lock.
//!
//! Each term is a run with a new guardian and launcher. The connection to the store and the signal handlers stay, so no
//! signal is lost between two terms.

use std::time::Duration;

use cerrojo::{AnyLocker, BoundTo, JointSignal, Result, Share, clock};

use crate::{
    args::{LeadArgs, LockArgs, OnLost, PAUSE_MIN},
    exit::{Exit, Failure},
    guardian::GuardianHandle,
    names::Names,
    output::Output,
    request::{CommandRequest, Held},
    runner::{Job, Runner, is_answered, tokens},
    signals::{self, Waited, unless_interrupted},
    store,
    system::{Children, Signals},
};

/// The pause before the next request to a failing store. The library has retried the last one for 30 s by then.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

struct Candidate<'a> {
    job: Job<'a>,
    store: &'a AnyLocker,
    lock_args: &'a LockArgs,
    again_after: Option<Duration>,
    probes: &'a Probes,
}

/// What follows a term.
enum Next {
    StandAfter(Duration),
    End(Result<Exit, Failure>),
}

pub(crate) async fn run(args: LeadArgs, url: &str, output: Output) -> Result<Exit, Failure> {
    let words = args.checked_words()?;
    // A label that cannot be stored is only a warning, because leading does not depend on it.
    if let Err(error) = store::check_label(url, args.label.as_deref()) {
        output.warning(&error);
    }
    output.check_name(&args.name);
    let (mut children, mut signals) = (signals::watch_children()?, signals::catch()?);
    let (names, lock_args) = (Names::from(&args.name), args.lock_args());
    let probes = &Probes::start(&args, output)?;
    let connect = store::connect_to_acquire(url, &lock_args, Some(args.job.ttl), output);
    let store = match unless_interrupted(&mut signals, connect).await {
        Waited::Ready(store) => store?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    probes.set_store(&store);
    let on_lost = OnLost::Term;
    let job = Job {
        names: &names,
        args: &args.job,
        words: &words,
        on_lost,
        store: url,
        run: None,
        output,
    };
    let candidate = Candidate {
        job,
        store: &store,
        lock_args: &lock_args,
        again_after: args.again_after,
        probes,
    };
    loop {
        let pause = match candidate.stand(&mut signals, &mut children).await {
            Next::StandAfter(pause) => pause,
            Next::End(outcome) => return outcome,
        };
        let paused = unless_interrupted(&mut signals, clock::sleep(pause)).await;
        if let Waited::Interrupted(signal) = paused {
            store::close(&store, output).await;
            return Ok(signal.into());
        }
    }
}

impl Candidate<'_> {
    /// Starts a guardian, and stands for one term.
    async fn stand(&self, signals: &mut Signals, children: &mut Children) -> Next {
        let guardian = match GuardianHandle::start(self.job.names.first(), self.job.words) {
            Ok(guardian) => guardian,
            Err(failure) => return self.end(Err(failure)).await,
        };
        let next = match unless_interrupted(signals, guardian.started()).await {
            Waited::Ready(Ok(group)) => {
                self.under_guardian(Runner::new(&guardian, group, signals, children)).await
            }
            Waited::Ready(Err(failure)) => self.end(Err(failure)).await,
            Waited::Interrupted(signal) => self.end(Ok(signal.into())).await,
        };
        guardian.close(children).await;
        next
    }

    async fn end(&self, outcome: Result<Exit, Failure>) -> Next {
        store::close(self.store, self.job.output).await;
        Next::End(outcome)
    }

    async fn under_guardian(&self, mut runner: Runner<'_>) -> Next {
        let campaign = self.campaign(runner.bound_to());
        let next = match runner.meanwhile(campaign).await {
            Ok(Waited::Ready(Ok(held))) => self.term(held, &mut runner).await,
            Ok(Waited::Ready(Err(error))) => Next::End(Err(error.into())),
            Ok(Waited::Interrupted(signal)) => Next::End(Ok(signal.into())),
            Err(failure) => Next::End(Err(failure)),
        };
        match &next {
            // This process stays, and retries a release that has failed.
            Next::StandAfter(_) => runner.settled(),
            Next::End(outcome) => runner.close(self.store, outcome, self.job.output).await,
        }
        next
    }

    /// Waits for the lock, through outages of any length. A candidate that an operator removes joins the queue again.
    async fn campaign(&self, bound_to: BoundTo) -> Result<Held> {
        let Self { job, store, lock_args, .. } = self;
        let (names, ttl) = (job.names, job.args.ttl);
        let request = CommandRequest { names, share: Share::Exclusive, ttl, lock_args, bound_to };
        loop {
            match request.acquire(store, job.output).await {
                Err(error) if store::is_outage(&error) => {
                    job.output.waiting_for_store(Some(names.first()), &error);
                    clock::sleep(OUTAGE_PAUSE).await;
                }
                Err(error) if error.is_waiter_removed() => job.output.warning(&error),
                held => return held,
            }
        }
    }

    async fn term(&self, held: Held, runner: &mut Runner<'_>) -> Next {
        self.probes.set_term(Some(held.signal()));
        let (ended, tokens) = (runner.run(&self.job, &held).await, tokens(&held));
        self.probes.set_term(None);
        let released = held.release().await;
        let is_settled = is_answered(&released);
        let next = self.after(self.job.conclude(ended, released, &tokens), runner);
        if matches!(next, Next::End(_)) && !is_settled {
            runner.leave_release_to_guardian();
        }
        next
    }

    fn after(&self, outcome: Result<Exit, Failure>, runner: &Runner<'_>) -> Next {
        let (name, output) = (self.job.names.first(), self.job.output);
        let stand_back = self.store.stand_back(self.job.args.ttl);
        match (outcome, self.again_after) {
            (outcome, _) if runner.is_told_to_end() => Next::End(outcome),
            (Ok(exit), Some(pause)) => {
                let pause = pause.max(stand_back);
                if !self.lock_args.quiet {
                    output.standing_again(name, exit, pause);
                }
                Next::StandAfter(pause)
            }
            (Err(failure), _) if failure.exit() == Exit::LeaseLost => {
                output.lost_term(&failure);
                Next::StandAfter(PAUSE_MIN.max(stand_back))
            }
            (outcome, _) => Next::End(outcome),
        }
    }
}

/// The probes of `--probes`. A program without the feature `serve` has none.
#[derive(Default)]
struct Probes(#[cfg(feature = "serve")] Option<cerrojo_server::Probes>);

#[cfg(feature = "serve")]
impl Probes {
    fn start(args: &LeadArgs, output: Output) -> Result<Self, Failure> {
        let Some(address) = args.probes else { return Ok(Self::default()) };
        let probes = cerrojo_server::Probes::start(address, args.name.clone())?;
        if address.port() == 0 {
            output.probes(&probes.url());
        }
        Ok(Self(Some(probes)))
    }

    fn set_store(&self, store: &AnyLocker) {
        self.0.iter().for_each(|probes| probes.set_store(store));
    }

    fn set_term(&self, term: Option<JointSignal>) {
        if let Some(probes) = &self.0 {
            probes.set_term(term);
        }
    }
}

#[cfg(not(feature = "serve"))]
#[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "as with the feature")]
impl Probes {
    fn start(_: &LeadArgs, _: Output) -> Result<Self, Failure> {
        Ok(Self::default())
    }

    fn set_store(&self, _: &AnyLocker) {}

    fn set_term(&self, _: Option<JointSignal>) {}
}
