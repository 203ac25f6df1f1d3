//! `--hold-at-least`: keeps the locks after a successful command.

use std::convert::Infallible;

use cerrojo::{AnyGuard, AnyLocker, Error, ErrorKind, Instant, LockName, Result, Ttl, clock};

use super::runner::{Ended, Runner};
use crate::{
    acquisition::Held,
    names::Names,
    output::{Output, millis},
    store,
    waiting::Waited,
};

/// The minimum hold of one run.
pub(super) struct MinimumHold<'a> {
    pub(super) store: &'a AnyLocker,
    pub(super) names: &'a Names,
    /// The TTL of the run.
    pub(super) ttl: Ttl,
    /// Until when the locks must stay held.
    pub(super) end: Instant,
    /// For notices. `None`: the user wants none.
    pub(super) notices: Option<Output>,
}

impl MinimumHold<'_> {
    /// Whether the locks must stay held after a command that has ended in this way.
    pub(super) fn applies_after(&self, ended: &Ended) -> bool {
        let is_success = matches!(ended, Ended::ByItself(status) if status.success());
        is_success && Instant::now() < self.end
    }

    /// Leaves the leases in the store until the end of the hold.
    ///
    /// No store shortens a lease. So if less than one TTL of the hold is left, the guardian releases the locks on time, in the
    /// background. If the guardian is killed, the leases expire.
    pub(super) async fn keep(&self, held: Held, runner: &mut Runner<'_>) -> Result<()> {
        // First of all: a guardian that knows nothing of the hold releases the locks as soon as the runner dies.
        if held.iter().any(|guard| self.end.remaining() <= guard.ttl().max(self.ttl).get()) {
            runner.release_at(self.end);
        } else {
            runner.settled();
        }
        let valid_until = held.valid_until();
        let mut outcome = match runner.unless_interrupted(self.renew_all(&held)).await {
            Waited::Ready(renewed) => renewed,
            Waited::Interrupted(_) => {
                Err(Error::new(ErrorKind::Indeterminate, "a signal ended the wait for the store"))
            }
        };
        for guard in held {
            outcome = outcome.and(guard.detach().await);
        }
        outcome.or_else(|error| self.judge(error, valid_until))
    }

    /// Sets the end of each lease in the store. The guards are still kept, so an outage is survived as during the command.
    async fn renew_all(&self, held: &Held) -> Result<()> {
        let mut outcome = Ok(());
        for guard in held {
            // A lease that is lost stays lost, and the detach reports it.
            let Some(valid_until) = guard.valid_until() else { continue };
            outcome = outcome.and(tokio::select! {
                biased;
                renewed = store::retry_until(valid_until.min(self.end), async || self.renew(guard).await) => renewed,
                never = self.report_outage(guard.name()) => match never {},
            });
        }
        outcome
    }

    async fn renew(&self, guard: &AnyGuard) -> Result<()> {
        // A store may refuse a very short TTL, but it has granted that of the run.
        let ttl = Ttl::millis(millis(self.end.remaining().max(self.ttl.get())))?;
        self.store.renew(guard.name(), guard.owner(), ttl).await.map(drop)
    }

    async fn report_outage(&self, name: &LockName) -> Infallible {
        clock::sleep(store::REPORT_DELAY).await;
        if let Some(output) = self.notices {
            let message = format!("`{name}` has to stay held for --hold-at-least");
            output.waiting_for_store(Some(name), &Error::new(ErrorKind::Unavailable, message));
        }
        std::future::pending().await
    }

    /// What an error means for the user. `valid_until` is the validity when the command ended.
    fn judge(&self, error: Error, valid_until: Option<Instant>) -> Result<()> {
        // A renewal is `Corrupt` if the store was replaced by another one.
        let is_gone = matches!(error.kind(), ErrorKind::Lost | ErrorKind::Corrupt);
        // A lease that has ended on time has protected the whole command.
        let is_early = valid_until.is_none_or(|until| Instant::now() < until.min(self.end));
        if is_gone && is_early {
            return Err(Error::new(ErrorKind::Lost, error.to_string()).with_source(error));
        }
        if valid_until.is_some_and(|until| until >= self.end) {
            return Ok(());
        }
        let message =
            format!("{} may be free before --hold-at-least ends", self.names.joined("or"));
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(error))
    }
}
