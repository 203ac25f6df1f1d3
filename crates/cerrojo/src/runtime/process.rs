//! Tells a process from its forked children, which have a copy of all its memory.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use crate::system::process_id;

/// The process to which something belongs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process(u32);

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Process {
    pub(crate) fn this() -> Self {
        Self(process_id())
    }

    /// A process other than this one, as the parent is to a forked child.
    #[cfg(test)]
    pub(crate) fn other() -> Self {
        Self(process_id() + 1)
    }

    /// Whether the caller is not this process, but was forked from it.
    pub(crate) fn is_forked(self) -> bool {
        process_id() != self.0
    }

    /// Work that only this process does. In a forked child it ends as `in_child` says, and neither its code nor its destructors run.
    pub(crate) fn confine<T: 'static>(self, work: Boxed<T>, in_child: fn() -> T) -> Boxed<T> {
        Box::pin(Confined { work: Some(work), process: self, in_child })
    }
}

/// Spawns a task that calls a store or serves a connection. A forked child shares the sockets. If it ran the task, it would take
/// an answer away or send a call twice, and the parent's later calls would each get the answer of another. If it connected
/// again, the parent's runtime would get the events of a socket that it does not know.
pub(crate) fn spawn_confined(
    task: impl Future<Output = ()> + Send + 'static,
) -> tokio::task::JoinHandle<()> {
    tokio::spawn(Process::this().confine(Box::pin(task), || ()))
}

struct Confined<T> {
    /// `None` once it has ended.
    work: Option<Boxed<T>>,
    process: Process,
    in_child: fn() -> T,
}

impl<T> Future for Confined<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { work, process, in_child } = &mut *self;
        let Some(own) = work.as_mut().filter(|_| !process.is_forked()) else {
            return Poll::Ready(in_child());
        };
        let polled = own.as_mut().poll(context);
        if polled.is_ready() {
            *work = None;
        }
        polled
    }
}

impl<T> Drop for Confined<T> {
    fn drop(&mut self) {
        if self.work.is_some() && self.process.is_forked() {
            std::mem::forget(self.work.take());
        }
    }
}
