//! The queue in which the tasks of one locker wait for a name, so that the store sees one waiter of each locker.
//!
//! This is also where a lease could be passed from one task to the next without asking the store:
//! docs/decisions/0003-local-hand-over.md says how.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::Notify;

use crate::{LockName, runtime::scheduling::let_others_take_it};

/// The names that tasks of this locker hold or ask for, each with its waiters. Most names have none.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    names: Mutex<HashMap<LockName, Option<Box<Waiters>>>>,
}

/// The tasks that wait behind the one whose turn it is.
#[derive(Debug, Default)]
struct Waiters {
    by_arrival: BTreeMap<u64, Arc<Notify>>,
    last: u64,
}

/// The right to ask the store for one name. It passes to the next waiter when it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    queue: Arc<Queue>,
    name: LockName,
}

/// One task in the queue.
struct Waiter<'a> {
    queue: &'a Queue,
    name: &'a LockName,
    number: u64,
    woken: Arc<Notify>,
    /// Whether the turn has been taken.
    has_turn: bool,
}

impl Queue {
    /// Our turn, if nobody is before us.
    pub(crate) fn free_turn(self: &Arc<Self>, name: &LockName) -> Option<Turn> {
        match self.names().entry(name.clone()) {
            Entry::Vacant(free) => {
                free.insert(None);
            }
            Entry::Occupied(_) => return None,
        }
        Some(Turn { queue: Arc::clone(self), name: name.clone() })
    }

    /// Waits in first-come order until it is our turn.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue.
    pub(crate) async fn turn(self: &Arc<Self>, name: &LockName) -> Turn {
        if let Some(mut waiter) = self.enter(name) {
            waiter.woken.notified().await;
            waiter.has_turn = true;
        }
        Turn { queue: Arc::clone(self), name: name.clone() }
    }

    /// None: nobody is before us.
    fn enter<'a>(&'a self, name: &'a LockName) -> Option<Waiter<'a>> {
        match self.names().entry(name.clone()) {
            Entry::Vacant(free) => {
                free.insert(None);
                None
            }
            Entry::Occupied(mut waiters) => {
                let waiters = waiters.get_mut().get_or_insert_default();
                waiters.last += 1;
                let (number, woken) = (waiters.last, Arc::<Notify>::default());
                waiters.by_arrival.insert(number, Arc::clone(&woken));
                Some(Waiter { queue: self, name, number, woken, has_turn: false })
            }
        }
    }

    /// Wakes the next waiter, or removes the name.
    fn pass_on(&self, name: &LockName) {
        let mut names = self.names();
        let Some((name, Some(mut waiters))) = names.remove_entry(name) else { return };
        let Some((_, next)) = waiters.by_arrival.pop_first() else { return };
        names.insert(name, Some(waiters));
        drop(names);
        next.notify_one();
        let_others_take_it();
    }

    fn names(&self) -> MutexGuard<'_, HashMap<LockName, Option<Box<Waiters>>>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.pass_on(&self.name);
    }
}

/// A waiter that leaves just as its turn comes passes the turn on.
impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.has_turn {
            return;
        }
        let mut names = self.queue.names();
        let waiters = names.get_mut(self.name).and_then(Option::as_mut);
        let left = waiters.and_then(|waiters| waiters.by_arrival.remove(&self.number));
        drop(names);
        if left.is_none() {
            self.queue.pass_on(self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[tokio::test]
    async fn one_at_a_time_in_order_and_nothing_stays() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.turn(&name).await;
        let mut second = Box::pin(queue.turn(&name));
        let mut third = Box::pin(queue.turn(&name));
        assert!(poll(second.as_mut()).is_none());
        assert!(poll(third.as_mut()).is_none());
        drop(first);
        assert!(poll(third.as_mut()).is_none());
        let second = second.await;
        drop(third);
        drop(second);
        assert!(queue.names().is_empty());
    }

    #[tokio::test]
    async fn a_waiter_that_leaves_when_its_turn_has_come_passes_it_on() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.turn(&name).await;
        let mut second = Box::pin(queue.turn(&name));
        let mut third = Box::pin(queue.turn(&name));
        assert!(poll(second.as_mut()).is_none() && poll(third.as_mut()).is_none());
        drop(first);
        drop(second);
        drop(poll(third.as_mut()).unwrap());
        assert!(queue.names().is_empty());
    }
}
