//! The waiters of this process, for stores that keep the queue themselves: their notifications, and their places in the queue.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::OptionFuture;
use tokio::sync::watch;

use super::{Acquired, PLACE_KEPT, Refusal, Request, terms::Terms};
use crate::{
    Ttl,
    clock::{self, Instant},
    runtime::{mutex::Mutex, process::spawn_confined, rng},
};

/// How many early notifications are kept.
const EARLY_MAX: usize = 1_024;

/// Routes the store's notifications to the waiters of this process.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<Registry>);

#[derive(Debug, Default)]
struct Registry {
    /// The key is the owner as the store writes it.
    waiting: HashMap<Vec<u8>, Arc<watch::Sender<Signal>>>,
    /// Notifications that arrived between the store's answer and the registration of their waiter.
    early: VecDeque<(Vec<u8>, Signal)>,
    /// When all waiters were last told to ask again.
    woken_at: Option<Instant>,
}

/// The sum of a waiter's notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Signal {
    /// When the waiter asks again.
    due: Instant,
    hand_over: Option<HandOver>,
    /// Whether an operator has removed the waiter.
    is_removed: bool,
}

/// A lock that another client's release has handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandOver {
    /// The provisional TTL.
    pub(crate) ttl: Duration,
    /// When the waiter sent the request that this answers.
    pub(crate) asked: Instant,
    /// The store's number for the grant, if the store sends one.
    pub(crate) number: Option<u64>,
}

/// One waiter. It is registered until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiter {
    waiters: Arc<Waiters>,
    owner: Vec<u8>,
    sender: Arc<watch::Sender<Signal>>,
    signal: watch::Receiver<Signal>,
}

impl Waiters {
    /// Handles a message from the store. Unknown messages are ignored.
    /// * `yours MS ASKED OWNER`: the lock is handed over for MS milliseconds.
    /// * `granted MS ASKED NUMBER OWNER`: like `yours`, with the number of the grant.
    /// * `free 0 ASKED OWNER`: ask now.
    /// * `wake MS ASKED OWNER`: ask in MS milliseconds.
    /// * `removed 0 ASKED OWNER`: an operator has removed the waiter from the queue.
    pub(crate) fn dispatch(&self, message: &[u8]) {
        if let Some((signal, owner)) = read(message) {
            self.notify(owner, signal);
        }
    }

    /// Registers a waiter that the store has queued, and gives it its last early notification. The waiter asks again at
    /// once if all waiters were woken after `asked`.
    pub(crate) fn register(self: &Arc<Self>, owner: Vec<u8>, asked: Instant) -> Waiter {
        let mut registry = self.0.lock();
        let at = registry.early.iter().position(|(early, _)| *early == owner);
        let early = at.and_then(|at| registry.early.remove(at));
        let mut signal = early.map_or(NOTHING, |(_, signal)| signal);
        // An early removal was meant for an earlier wait of this owner: no operator has seen the new wait yet.
        signal.is_removed = false;
        if registry.woken_at >= Some(asked) {
            signal.add(Signal::due_in(Duration::ZERO));
        }
        let (sender, signal) = watch::channel(signal);
        let sender = Arc::new(sender);
        registry.waiting.insert(owner.clone(), Arc::clone(&sender));
        Waiter { waiters: Arc::clone(self), owner, sender, signal }
    }

    fn notify(&self, owner: &[u8], signal: Signal) {
        let mut registry = self.0.lock();
        if let Some(waiter) = registry.waiting.get(owner) {
            waiter.send_if_modified(|known| known.add(signal));
        } else {
            registry.early.truncate(EARLY_MAX - 1);
            registry.early.push_front((owner.to_vec(), signal));
        }
    }

    /// Makes all waiters ask again, with jitter: a broken connection may have lost notifications.
    pub(crate) fn wake_all(&self) {
        let mut registry = self.0.lock();
        registry.woken_at = Some(Instant::now());
        let count = u32::try_from(registry.waiting.len()).unwrap_or(u32::MAX);
        let spread = Duration::from_micros(50) * count;
        for waiter in registry.waiting.values() {
            waiter.send_if_modified(|known| known.add(Signal::due_in(rng::jitter(spread))));
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().waiting.len()
    }
}

/// No notification yet.
const NOTHING: Signal =
    Signal { due: Instant::from_nanos(u64::MAX), hand_over: None, is_removed: false };

impl Signal {
    fn due_in(after: Duration) -> Self {
        Self { due: Instant::now() + after, ..NOTHING }
    }

    /// Returns whether anything has changed.
    fn add(&mut self, other: Self) -> bool {
        let before = *self;
        self.due = self.due.min(other.due);
        self.hand_over = other.hand_over.or(self.hand_over);
        self.is_removed |= other.is_removed;
        *self != before
    }
}

impl Waiter {
    /// Forgets the notifications so far, except a removal.
    pub(crate) fn reset(&self) {
        self.sender
            .send_modify(|signal| *signal = Signal { is_removed: signal.is_removed, ..NOTHING });
    }

    /// Whether an operator has removed the waiter. A request that was under way may have queued it again, or may be
    /// granted.
    pub(crate) fn is_removed(&self) -> bool {
        self.signal.borrow().is_removed
    }

    /// Schedules the next request. A notification may bring it forward.
    pub(crate) fn ask_again_in(&self, after: Duration) {
        self.sender.send_if_modified(|known| known.add(Signal::due_in(after)));
    }

    /// [`Waiter::due`] while the request is queued. `None`: the request has ended.
    ///
    /// A removal is reported at once, without waiting for a sign of the client's presence. The owner's next request may
    /// go to another process, which would not hear of the removal.
    pub(crate) async fn next(
        &mut self,
        request: &Request,
        asked: Instant,
    ) -> Option<Option<HandOver>> {
        let mut signal = self.sender.subscribe();
        let removed = request.has_presence().then(|| {
            Box::pin(async move { drop(signal.wait_for(|signal| signal.is_removed).await) })
        });
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(removed) => Some(None),
            next = request.while_queued(self.due(asked)) => next,
        }
    }

    /// Waits until the next request is due, the lock is handed over, or the waiter is removed. Cancel safe.
    ///
    /// Only the last request, which was sent at `asked`, can be handed a lock. It would have found an earlier grant, so a
    /// notification for an earlier request is a late copy, and its lease may be over.
    async fn due(&mut self, asked: Instant) -> Option<HandOver> {
        loop {
            let Signal { due, hand_over, is_removed } = *self.signal.borrow_and_update();
            if is_removed {
                return None;
            }
            if hand_over.is_some() {
                return hand_over.filter(|hand_over| hand_over.asked == asked);
            }
            tokio::select! {
                () = clock::sleep_until(due) => return None,
                // Cannot fail: `self` has the sender.
                changed = self.signal.changed() => drop(changed),
            }
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.waiters.0.lock().waiting.remove(&self.owner);
    }
}

fn read(message: &[u8]) -> Option<(Signal, &[u8])> {
    let mut words = message.splitn(4, |byte| *byte == b' ');
    let verb = words.next()?;
    let (ms, asked) = (Duration::from_millis(number(words.next()?)?), number(words.next()?)?);
    let hand_over = |number| HandOver { ttl: ms, asked: Instant::from_nanos(asked), number };
    let rest = words.next()?;
    Some(match verb {
        b"wake" => (Signal::due_in(ms), rest),
        b"free" => (Signal::due_in(Duration::ZERO), rest),
        b"removed" => (Signal { is_removed: true, ..NOTHING }, rest),
        b"yours" => (Signal { hand_over: Some(hand_over(None)), ..NOTHING }, rest),
        b"granted" => {
            let mut words = rest.splitn(2, |byte| *byte == b' ');
            let number = Some(number(words.next()?)?);
            (Signal { hand_over: Some(hand_over(number)), ..NOTHING }, words.next()?)
        }
        _ => return None,
    })
}

fn number(word: &[u8]) -> Option<u64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

impl HandOver {
    /// The provisional terms. They count from the waiter's request, never from the notification.
    pub(crate) fn terms(self, request: &Request) -> Terms {
        let current_ttl = Ttl::try_from(self.ttl).unwrap_or(request.ttl());
        Terms { current_ttl, ..Terms::granted(request, self.asked) }
    }
}

/// The answer to a request that [keeps its place](crate::spi::Request::keeps_place). `place` leaves the queue when it is dropped.
pub(crate) fn keep_place<L>(place: impl Send + 'static) -> Acquired<L> {
    drop(spawn_confined(async move {
        clock::sleep(PLACE_KEPT).await;
        drop(place);
    }));
    Acquired::Refused(Refusal::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKED: Instant = Instant::from_nanos(7_000);

    async fn waited(registered: &mut Waiter) -> u128 {
        let start = Instant::now();
        assert_eq!(registered.due(ASKED).await, None);
        Instant::now().since(start).as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_asks_when_it_is_told_to_or_by_itself() {
        let waiters = Arc::new(Waiters::default());
        let mut registered = waiters.register(b"o w n e r".to_vec(), ASKED);
        registered.ask_again_in(Duration::from_secs(10));
        assert!((10_000..10_010).contains(&waited(&mut registered).await));
        registered.reset();
        waiters.dispatch(b"wake 2000 7 o w n e r");
        registered.ask_again_in(Duration::from_secs(10));
        assert!((2_000..2_010).contains(&waited(&mut registered).await));
        registered.reset();
        waiters.dispatch(b"free 0 7 o w n e r");
        registered.ask_again_in(Duration::from_secs(10));
        assert_eq!(waited(&mut registered).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hand_over_counts_from_the_request_that_it_answers() {
        let waiters = Arc::new(Waiters::default());
        let mut registered = waiters.register(b"o w".to_vec(), ASKED);
        registered.ask_again_in(Duration::from_secs(10));
        waiters.dispatch(b"yours 1500 7000 o w");
        let hand_over = registered.due(ASKED).await.unwrap();
        assert_eq!(hand_over.ttl, Duration::from_millis(1_500));
        assert_eq!((hand_over.asked, hand_over.number), (ASKED, None));
        registered.reset();
        waiters.dispatch(b"granted 1500 7000 42 o w");
        assert_eq!(registered.due(ASKED).await.unwrap().number, Some(42));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hand_over_for_an_earlier_request_only_makes_the_waiter_ask() {
        let waiters = Arc::new(Waiters::default());
        waiters.dispatch(b"granted 1500 6999 42 me");
        let mut registered = waiters.register(b"me".to_vec(), ASKED);
        registered.ask_again_in(Duration::from_secs(10));
        assert_eq!(waited(&mut registered).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_during_the_first_request_makes_the_waiter_ask() {
        let waiters = Arc::new(Waiters::default());
        let before = Instant::now();
        waiters.wake_all();
        clock::sleep(Duration::from_millis(1)).await;
        for (asked, waits) in [(before, false), (Instant::now(), true)] {
            let mut registered = waiters.register(b"me".to_vec(), asked);
            registered.ask_again_in(Duration::from_secs(10));
            assert_eq!(waited(&mut registered).await > 0, waits);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_foreign_or_unknown_message_wakes_no_waiter() {
        let waiters = Arc::new(Waiters::default());
        let mut registered = waiters.register(b"me".to_vec(), ASKED);
        registered.ask_again_in(Duration::from_secs(5));
        for text in ["yours 2000 1 you", "yours 1 me", "yours x 1 me", "sing 0 1 me", "free 0", ""]
        {
            waiters.dispatch(text.as_bytes());
        }
        assert!(waited(&mut registered).await >= 5_000);
    }

    #[tokio::test(start_paused = true)]
    async fn an_early_notification_is_not_lost() {
        let waiters = Arc::new(Waiters::default());
        for _ in 0..3 * EARLY_MAX {
            waiters.dispatch(b"yours 2000 1 nobody");
        }
        waiters.dispatch(b"yours 2000 7000 me");
        assert!(waiters.0.lock().early.len() <= EARLY_MAX);
        let mut registered = waiters.register(b"me".to_vec(), ASKED);
        registered.ask_again_in(Duration::from_secs(5));
        assert!(registered.due(ASKED).await.is_some());
        drop(registered);
        let mut again = waiters.register(b"me".to_vec(), ASKED);
        again.ask_again_in(Duration::from_secs(5));
        assert!(waited(&mut again).await >= 5_000);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_cut_everybody_asks() {
        let waiters = Arc::new(Waiters::default());
        let mut all: Vec<_> = (0..100_u8).map(|n| waiters.register(vec![n], ASKED)).collect();
        waiters.wake_all();
        for registered in &mut all {
            assert!(waited(registered).await < 10);
        }
        drop(all);
        assert!(waiters.0.lock().waiting.is_empty());
    }
}
