//! The line in which tasks of one process wait for one name, so that the store sees one waiter of each process.
//!
//! This is also where a lease could be passed from one task to the next without asking the store:
//! docs/decisions/0003-local-hand-over.md says how.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::Notify;

use crate::{LockName, runtime::scheduling::let_others_take_it};

/// The lines of one locker, for each name that somebody here has or asks for. Mostly nobody waits.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    lines: Mutex<HashMap<LockName, Option<Box<Line>>>>,
}

/// Those who wait behind the one whose turn it is, by the order in which they came.
#[derive(Debug, Default)]
struct Line {
    places: BTreeMap<u64, Arc<Notify>>,
    last: u64,
}

/// The head of one line; the next in line comes when it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    queue: Arc<Queue>,
    name: LockName,
}

/// Standing in a line.
struct Place<'a> {
    queue: &'a Queue,
    name: &'a LockName,
    number: u64,
    called: Arc<Notify>,
    /// Whether the turn has been taken.
    is_over: bool,
}

impl Queue {
    /// Our turn, if nobody is before us.
    pub(crate) fn free_turn(self: &Arc<Self>, name: &LockName) -> Option<Turn> {
        match self.lines().entry(name.clone()) {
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
    /// Dropping leaves the line.
    pub(crate) async fn turn(self: &Arc<Self>, name: &LockName) -> Turn {
        if let Some(mut place) = self.enter(name) {
            place.called.notified().await;
            place.is_over = true;
        }
        Turn { queue: Arc::clone(self), name: name.clone() }
    }

    /// None: nobody is before us.
    fn enter<'a>(&'a self, name: &'a LockName) -> Option<Place<'a>> {
        match self.lines().entry(name.clone()) {
            Entry::Vacant(free) => {
                free.insert(None);
                None
            }
            Entry::Occupied(mut line) => {
                let line = line.get_mut().get_or_insert_default();
                line.last += 1;
                let (number, called) = (line.last, Arc::<Notify>::default());
                line.places.insert(number, Arc::clone(&called));
                Some(Place { queue: self, name, number, called, is_over: false })
            }
        }
    }

    /// Calls the next, or takes the line away.
    fn pass_on(&self, name: &LockName) {
        let mut lines = self.lines();
        let Some((name, Some(mut line))) = lines.remove_entry(name) else { return };
        let Some((_, next)) = line.places.pop_first() else { return };
        lines.insert(name, Some(line));
        drop(lines);
        next.notify_one();
        let_others_take_it();
    }

    fn lines(&self) -> MutexGuard<'_, HashMap<LockName, Option<Box<Line>>>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.pass_on(&self.name);
    }
}

/// Whoever leaves when its turn has just come passes it on.
impl Drop for Place<'_> {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        let mut lines = self.queue.lines();
        let line = lines.get_mut(self.name).and_then(Option::as_mut);
        let left = line.and_then(|line| line.places.remove(&self.number));
        drop(lines);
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
        assert!(queue.lines().is_empty());
    }

    #[tokio::test]
    async fn who_leaves_when_its_turn_has_come_passes_it_on() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.turn(&name).await;
        let mut second = Box::pin(queue.turn(&name));
        let mut third = Box::pin(queue.turn(&name));
        assert!(poll(second.as_mut()).is_none() && poll(third.as_mut()).is_none());
        drop(first);
        drop(second);
        drop(poll(third.as_mut()).unwrap());
        assert!(queue.lines().is_empty());
    }
}
