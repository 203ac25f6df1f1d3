//! The caller's side of an acquisition.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use super::{
    hold::Hold,
    inline_task::InlineTask,
    own_releases::{Of, OwnReleases},
};
use crate::{LockName, Result, spi::CancelHandle};

/// Awaits an acquisition. If it is dropped before the answer, the request is cancelled, and counts as a release until it has ended.
pub(crate) struct Awaited<'a> {
    work: Option<InlineTask<Result<Hold>>>,
    cancel: CancelHandle,
    name: &'a LockName,
    releases: &'a Arc<OwnReleases>,
}

impl<'a> Awaited<'a> {
    pub(crate) fn new(
        work: InlineTask<Result<Hold>>,
        cancel: CancelHandle,
        name: &'a LockName,
        releases: &'a Arc<OwnReleases>,
    ) -> Self {
        Self { work: Some(work), cancel, name, releases }
    }
}

impl Future for Awaited<'_> {
    type Output = Option<Result<Hold>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(work) = &mut self.work else { return Poll::Ready(None) };
        let answer = ready!(Pin::new(work).poll(context));
        self.work = None;
        Poll::Ready(answer)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            self.cancel.cancel();
            work.abandon(self.releases.begin(self.name, Of::Acquisition));
        }
    }
}
