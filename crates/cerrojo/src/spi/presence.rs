//! Whether the process that a request waits for is still there.

use std::sync::Arc;

use tokio::sync::watch;

/// The signs of life of a process for which [a request waits](crate::Locker::acquire_for). Clones are the same presence.
///
/// A [request with a presence](super::Request::with_presence) asks the store again only after a new sign of life. So a process
/// that is frozen or gone loses its place like any waiter, and is not granted a lease.
#[derive(Clone, Debug)]
pub struct Presence(Arc<watch::Sender<State>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    is_there: bool,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A call to the store is under way.
    Asking,
    /// The store has answered "not yet".
    Queued,
    /// The request would ask again, and waits for a sign of life.
    Due,
}

impl Default for Presence {
    /// The process is there.
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(State { is_there: true, step: Step::Asking })))
    }
}

impl Presence {
    /// Records a sign of life. The process counts as there until it [leaves](Self::leave).
    pub fn arrive(&self) {
        self.0.send_modify(|state| {
            state.is_there = true;
            if state.step == Step::Due {
                state.step = Step::Asking;
            }
        });
    }

    /// Records that the process would not hear an answer now.
    pub fn leave(&self) {
        self.0.send_modify(|state| state.is_there = false);
    }

    /// Ready when the request needs a new sign of life to go on.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn wanted(&self) {
        self.wait_for(|state| state.step == Step::Due).await;
    }

    /// Whether the store has answered the request's last call with "not yet". False: a call is under way.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        self.0.borrow().step != Step::Asking
    }

    /// Ready when the request [is queued](Self::is_queued).
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn queued(&self) {
        self.wait_for(|state| state.step != Step::Asking).await;
    }

    pub(super) fn is_there(&self) -> bool {
        self.0.borrow().is_there
    }

    pub(super) async fn until_there(&self) {
        self.wait_for(|state| state.is_there).await;
    }

    /// The output of `work`, after the first sign of life that follows it.
    pub(super) async fn confirm_after<F: Future>(&self, work: F) -> F::Output {
        self.0.send_modify(|state| state.step = Step::Queued);
        let output = work.await;
        self.0.send_modify(|state| state.step = Step::Due);
        self.wait_for(|state| state.step != Step::Due).await;
        output
    }

    async fn wait_for(&self, is_ready: impl Fn(&State) -> bool) {
        // Cannot fail: `self` has the sender.
        drop(self.0.subscribe().wait_for(is_ready).await);
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use futures_util::FutureExt;

    use super::*;
    use crate::{
        Ttl,
        spi::{Request, Wait},
    };

    fn request(presence: &Presence, wait: Wait) -> Request {
        let request = Request::new("x".parse().unwrap(), Ttl::default());
        request.with_wait(wait).with_presence(presence.clone())
    }

    #[tokio::test]
    async fn a_waiter_goes_on_only_after_a_new_sign_of_life() {
        let presence = Presence::default();
        let request = request(&presence, Wait::Forever);
        let mut queued = pin!(request.while_queued(async { 7 }));
        assert!(!presence.is_queued() && presence.wanted().now_or_never().is_none());
        assert!(presence.queued().now_or_never().is_none());
        assert_eq!(queued.as_mut().now_or_never(), None);
        assert!(presence.queued().now_or_never().is_some());
        assert!(presence.is_queued() && presence.wanted().now_or_never().is_some());
        presence.arrive();
        assert_eq!(queued.await, Some(7));
        assert!(!presence.is_queued());
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_ends_while_the_process_is_away_keeps_its_place() {
        for is_there in [true, false] {
            let presence = Presence::default();
            let request = request(&presence, Duration::from_secs(1).into());
            if !is_there {
                presence.leave();
            }
            assert_eq!(request.while_queued(std::future::pending::<()>()).await, None);
            assert_eq!(request.keeps_place(), !is_there);
        }
    }
}
