//! Events and spans for `tracing`.
//!
//! A subscriber may panic, as `tracing-subscriber` does when its terminal has gone. That must not end a task that renews, waits
//! or releases.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll},
};

use tracing::Span;

/// `tell!(warn, ...)` is `tracing::warn!(...)`, but survives a panic of the subscriber.
macro_rules! tell {
    ($level:ident, $($event:tt)+) => {
        $crate::runtime::events::tell(|| tracing::$level!($($event)+))
    };
}

pub(crate) fn tell(event: impl FnOnce()) {
    // The panic hook has reported the panic already.
    drop(catch_unwind(AssertUnwindSafe(event)));
}

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Runs the work within a span, and survives a panic of the subscriber.
pub(crate) fn within<T: 'static>(span: Option<Span>, work: Boxed<T>) -> Boxed<T> {
    match span {
        Some(span) => Box::pin(Spanned { work, span }),
        None => work,
    }
}

/// `None`: the span is disabled.
pub(crate) fn span(make: impl FnOnce() -> Span) -> Option<Span> {
    quietly(make).filter(|span| !span.is_disabled())
}

fn quietly<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).ok()
}

struct Spanned<T> {
    work: Boxed<T>,
    span: Span,
}

impl<T> Future for Spanned<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { work, span } = &mut *self;
        let entered = quietly(|| span.enter());
        let polled = work.as_mut().poll(context);
        quietly(|| drop(entered));
        polled
    }
}

impl<T> Drop for Spanned<T> {
    fn drop(&mut self) {
        quietly(|| self.span = Span::none());
    }
}
