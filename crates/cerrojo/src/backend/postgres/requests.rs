//! The calls that wait for a connection. A caller enters at `Queue::ask`, and a worker (`worker.rs`) takes batches with
//! `Queue::take`.
//!
//! Concurrent calls share one statement and one disk sync. Separate commits would wait for each other's syncs, or need a
//! connection each. Each kind of call has its own *lane*, and the lanes are served in rotation. A name has one call in flight, so
//! its calls keep their order. Only calls about the shares of different owners go together.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Notify, oneshot};
use tokio_postgres::Row;

use super::{
    batch::{Answer, Call, Function},
    error::{CallError, PgError},
};
use crate::{
    LockName, OwnerId,
    clock::{self, Instant},
    runtime::{
        mutex::Mutex,
        unread::{Receipt, Unread},
    },
};

/// The largest batch.
const ROWS_MAX: usize = 64;
/// The largest batch of renewals. The server needs a few ms for it.
const RENEWALS_MAX: usize = 500;
/// The largest batch for shares. The server needs longer for each of these.
const SHARES_MAX: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    /// Wakes the connection that was busy last: its caches are warm.
    arrived: Notify,
    pub(crate) unread: Unread,
}

impl Queue {
    /// Sends a call within `limit`. If another transaction holds its row, the call is sent once more at once, alone, and then waits
    /// in the server for up to 50 ms. That wait is fair, unlike the caller's further retries.
    pub(super) async fn ask(&self, call: Call, limit: Duration) -> Result<Answer, PgError> {
        let until = Instant::now() + limit;
        match self.submit(|reply| Job::Call(call.clone(), reply), until).await? {
            Answer::Busy => self.submit(|reply| Job::Blocking(call, reply), until).await,
            answer => Ok(answer),
        }
    }

    /// Queues a job and waits for its answer. If this is dropped before the job is sent, it is never sent.
    pub(super) async fn submit<T>(
        &self,
        job: impl FnOnce(Reply<T>) -> Job,
        until: Instant,
    ) -> Result<T, PgError> {
        let limit = to_millis(until.remaining());
        let is_sent = Arc::new(AtomicBool::new(false));
        let (answer, answered) = oneshot::channel();
        let reply = Reply { answer, since: Instant::now(), until, is_sent: Arc::clone(&is_sent) };
        self.state.lock().add(job(reply));
        self.arrived.notify_last();
        match clock::until(until, answered).await {
            Ok(Ok((answer, _))) => answer,
            // At the limit it may have been taken out of the queue just before.
            Ok(Err(_)) if Instant::now() < until => Err(CallError::Abandoned.into()),
            _ if is_sent.load(Ordering::Relaxed) => Err(CallError::NoAnswer(limit).into()),
            _ => Err(PgError::NotSent(limit)),
        }
    }

    /// Waits for the next batch. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> TakenJobs {
        loop {
            self.unread.wait().await;
            if let Some(load) = self.take_now() {
                return load;
            }
            self.arrived.notified().await;
        }
    }

    pub(crate) fn take_now(self: &Arc<Self>) -> Option<TakenJobs> {
        let mut state = self.state.lock();
        let (kind, jobs) = state.take()?;
        let more = state.has_work();
        drop(state);
        if more {
            self.arrived.notify_last();
        }
        let mut names: Vec<_> = jobs.iter().filter_map(|job| job.name().cloned()).collect();
        names.dedup();
        Some(TakenJobs { queue: Arc::clone(self), jobs, names, kind })
    }

    /// Waits until there is work, and leaves it to a connected worker. Cancel safe.
    pub(crate) async fn has_work(&self) {
        while !self.state.lock().has_work() {
            self.arrived.notified().await;
        }
        self.arrived.notify_last();
    }
}

#[derive(Debug)]
struct State {
    lanes: [Lane; 7],
    names: Chains,
    batches: u64,
}

impl Default for State {
    fn default() -> Self {
        Self { lanes: Kind::ALL.map(Lane::new), names: HashMap::new(), batches: 0 }
    }
}

impl State {
    fn lane(&mut self, kind: Kind) -> Option<&mut Lane> {
        self.lanes.iter_mut().find(|lane| lane.kind == kind)
    }

    fn has_work(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.waiting.is_empty())
    }

    /// A job that waits for its row reserves its name only when it is taken, so that it does not delay others.
    fn add(&mut self, job: Job) {
        let name = job.name().filter(|_| Kind::of(&job) != Kind::Blocking);
        match name.map(|name| self.names.entry(name.clone())) {
            Some(Entry::Occupied(earlier)) => return earlier.into_mut().behind.push_back(job),
            Some(Entry::Vacant(none)) => drop(none.insert(Chain::default())),
            None => {}
        }
        if let Some(lane) = self.lane(Kind::of(&job)) {
            lane.waiting.push_back(job);
        }
    }

    /// Moves the next request for a name into its lane, before younger requests.
    fn advance(&mut self, name: &LockName) {
        let Some(chain) = self.names.get_mut(name) else { return };
        chain.is_in_flight = false;
        let Some(job) = chain.behind.pop_front() else { return drop(self.names.remove(name)) };
        if let Some(lane) = self.lane(Kind::of(&job)) {
            let at = lane.waiting.partition_point(|other| other.since() < job.since());
            lane.waiting.insert(at, job);
        }
    }

    /// Takes a batch from the lane that has waited longest.
    fn take(&mut self) -> Option<(Kind, Vec<Job>)> {
        let now = Instant::now();
        loop {
            let lanes = self.lanes.iter_mut().filter(|lane| lane.can_go(&self.names));
            let lane = lanes.min_by_key(|lane| lane.last_batch)?;
            self.batches += 1;
            lane.last_batch = self.batches;
            let kind = lane.kind;
            let taken = match kind {
                Kind::Blocking => Vec::from_iter(self.take_blocking(now)),
                _ => self.take_batch(kind, now),
            };
            for name in taken.iter().filter_map(Job::name) {
                self.names.entry(name.clone()).or_default().is_in_flight = true;
            }
            if !taken.is_empty() {
                self.lane(kind)?.is_taken = true;
                return Some((kind, taken));
            }
        }
    }

    fn take_batch(&mut self, kind: Kind, now: Instant) -> Vec<Job> {
        let Some(lane) = self.lane(kind) else { return Vec::new() };
        let count = lane.waiting.len().min(kind.rows_max());
        let (taken, unwanted): (Vec<_>, Vec<_>) =
            lane.waiting.drain(..count).partition(|job| job.is_wanted(now));
        unwanted.iter().filter_map(Job::name).for_each(|name| self.advance(name));
        match kind {
            Kind::Sharing => self.with_followers(taken, now),
            _ => taken,
        }
    }

    /// Puts behind each job the next ones for its name, while they are about the shares of other owners. So each owner's
    /// requests keep their order.
    fn with_followers(&mut self, firsts: Vec<Job>, now: Instant) -> Vec<Job> {
        let mut room = SHARES_MAX.saturating_sub(firsts.len());
        let mut taken = Vec::new();
        for first in firsts {
            let chain = first.name().and_then(|name| self.names.get_mut(name));
            let mut owners = Vec::from_iter(first.sharer());
            taken.push(first);
            let Some(Chain { behind, .. }) = chain else { continue };
            while room > 0
                && let Some(owner) = behind.front().and_then(Job::sharer)
                && !owners.contains(&owner)
            {
                if let Some(job) = behind.pop_front().filter(|job| job.is_wanted(now)) {
                    owners.push(owner);
                    taken.push(job);
                    room -= 1;
                }
            }
        }
        taken
    }

    /// Takes the first blocking job whose name is not in flight. It overtakes the other calls for that name, which may never end.
    fn take_blocking(&mut self, now: Instant) -> Option<Job> {
        let [blocking, others @ ..] = &mut self.lanes;
        blocking.waiting.retain(|job| job.is_wanted(now));
        let at = blocking.waiting.iter().position(|job| is_free(job, &self.names))?;
        let job = blocking.waiting.remove(at)?;
        if let Some(chain) = job.name().and_then(|name| self.names.get_mut(name))
            && let Some(next) = others.iter_mut().find_map(|lane| {
                let at = lane.waiting.iter().position(|other| other.name() == job.name())?;
                lane.waiting.remove(at)
            })
        {
            chain.behind.push_front(next);
        }
        Some(job)
    }
}

/// The work that a connection takes: one query, or a batch of requests. It reserves these names.
#[derive(Debug)]
pub(crate) struct TakenJobs {
    queue: Arc<Queue>,
    pub(crate) jobs: Vec<Job>,
    names: Vec<LockName>,
    kind: Kind,
}

impl TakenJobs {
    pub(crate) fn is_one_shared_name(&self) -> bool {
        self.kind == Kind::Sharing && self.names.len() == 1
    }
}

impl Drop for TakenJobs {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        for name in &self.names {
            state.advance(name);
        }
        if let Some(lane) = state.lane(self.kind) {
            lane.is_taken = false;
        }
        let more = state.has_work();
        drop(state);
        if more {
            self.queue.arrived.notify_last();
        }
    }
}

/// Where an answer goes.
#[derive(Debug)]
pub(crate) struct Reply<T> {
    answer: oneshot::Sender<(Result<T, PgError>, Receipt)>,
    /// When the job was queued. Each lane is sorted by this time.
    since: Instant,
    /// The caller's deadline.
    pub(crate) until: Instant,
    is_sent: Arc<AtomicBool>,
}

impl<T> Reply<T> {
    pub(crate) fn send(self, answer: Result<T, PgError>) {
        self.send_in_batch(answer, None);
    }

    pub(crate) fn send_in_batch(self, answer: Result<T, PgError>, receipt: Receipt) {
        // The caller may have gone.
        drop(self.answer.send((answer, receipt)));
    }

    /// A request that is sent after its deadline would cost the connection.
    fn is_wanted(&self, now: Instant) -> bool {
        !self.answer.is_closed() && now < self.until
    }

    pub(crate) fn note_sent(&self) {
        self.is_sent.store(true, Ordering::Relaxed);
    }
}

/// A statement that is not batched.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) statement: String,
    pub(crate) parameters: Vec<Value>,
}

/// A parameter of a [`Query`].
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Text(String),
    Number(i64),
    Numbers(Vec<i64>),
    Bool(bool),
}

#[derive(Debug)]
pub(crate) enum Job {
    Call(Call, Reply<Answer>),
    /// A call that is sent alone, and waits in the server for its row.
    Blocking(Call, Reply<Answer>),
    Query(Query, Reply<Vec<Row>>),
    /// Only checks that there is a connection.
    Connect(Reply<()>),
}

impl Job {
    fn name(&self) -> Option<&LockName> {
        match self {
            Self::Call(call, _) | Self::Blocking(call, _) => Some(&call.name),
            Self::Query(..) | Self::Connect(_) => None,
        }
    }

    /// The owner of a batched request about a share.
    fn sharer(&self) -> Option<OwnerId> {
        match self {
            Self::Call(call, _) if !call.share.is_exclusive() => Some(call.owner),
            _ => None,
        }
    }

    fn is_wanted(&self, now: Instant) -> bool {
        match self {
            Self::Call(_, reply) | Self::Blocking(_, reply) => reply.is_wanted(now),
            Self::Query(_, reply) => reply.is_wanted(now),
            Self::Connect(reply) => reply.is_wanted(now),
        }
    }

    fn since(&self) -> Instant {
        match self {
            Self::Call(_, reply) | Self::Blocking(_, reply) => reply.since,
            Self::Query(_, reply) => reply.since,
            Self::Connect(reply) => reply.since,
        }
    }

    pub(crate) fn fail(self, error: PgError) {
        match self {
            Self::Call(_, reply) | Self::Blocking(_, reply) => reply.send(Err(error)),
            Self::Query(_, reply) => reply.send(Err(error)),
            Self::Connect(reply) => reply.send(Err(error)),
        }
    }
}

/// Jobs of one kind may share a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Calls that are sent alone and wait for their row. One runs at a time, so that the other connection stays free.
    Blocking,
    /// Statements that are not batched.
    Query,
    Acquire,
    /// Releases are batched apart from acquires, because they need not wait for the disk.
    Release,
    /// The release of a queue entry or a provisional grant. Such a grant ends soon, so it skips the other releases.
    Leave,
    /// Thousands may come at once, and other calls must not wait for all of them.
    Renewal,
    /// All requests about shares. Those of one name go together.
    Sharing,
}

impl Kind {
    const ALL: [Self; 7] = [
        Self::Blocking,
        Self::Query,
        Self::Acquire,
        Self::Release,
        Self::Leave,
        Self::Renewal,
        Self::Sharing,
    ];

    fn of(job: &Job) -> Self {
        match job {
            Job::Blocking(..) => Self::Blocking,
            Job::Query(..) | Job::Connect(_) => Self::Query,
            Job::Call(call, _) => match call.function() {
                Function::Acquire => Self::Acquire,
                Function::GiveBack => Self::Release,
                Function::Release => Self::Leave,
                Function::Renew => Self::Renewal,
                Function::Sharing => Self::Sharing,
            },
        }
    }

    fn rows_max(self) -> usize {
        match self {
            Self::Blocking | Self::Query => 1,
            Self::Acquire | Self::Release | Self::Leave => ROWS_MAX,
            Self::Renewal => RENEWALS_MAX,
            Self::Sharing => SHARES_MAX,
        }
    }
}

/// Each name that is in a lane or in flight.
type Chains = HashMap<LockName, Chain>;

/// The further requests for a name. They keep their order.
#[derive(Debug, Default)]
struct Chain {
    behind: VecDeque<Job>,
    /// Whether the request before them is in flight. Otherwise it is in its lane.
    is_in_flight: bool,
}

fn is_free(job: &Job, names: &Chains) -> bool {
    job.name().and_then(|name| names.get(name)).is_none_or(|chain| !chain.is_in_flight)
}

/// The jobs of one kind, each about a name of its own.
#[derive(Debug)]
struct Lane {
    kind: Kind,
    waiting: VecDeque<Job>,
    /// Whether the last batch of this lane is in flight.
    is_taken: bool,
    /// The number of the last batch that was taken from this lane.
    last_batch: u64,
}

impl Lane {
    fn new(kind: Kind) -> Self {
        Self { kind, waiting: VecDeque::new(), is_taken: false, last_batch: 0 }
    }

    fn can_go(&self, names: &Chains) -> bool {
        match self.kind {
            Kind::Blocking => !self.is_taken && self.waiting.iter().any(|job| is_free(job, names)),
            _ => !self.waiting.is_empty(),
        }
    }
}

/// Rounds for messages.
fn to_millis(length: Duration) -> Duration {
    Duration::from_millis(u64::try_from((length.as_micros() + 500) / 1_000).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Share, Ttl, backend::postgres::batch::Operation};

    const RENEWAL: Kind = Kind::Renewal;
    const RELEASE: Kind = Kind::Release;

    type Asked = oneshot::Receiver<(Result<Answer, PgError>, Receipt)>;

    fn add(queue: &Queue, name: &str, kind: Kind) -> Asked {
        add_by(queue, name, kind, OwnerId::random())
    }

    fn add_by(queue: &Queue, name: &str, kind: Kind, owner: OwnerId) -> Asked {
        let (answer, asked) = oneshot::channel();
        let until = Instant::now() + Duration::from_secs(9);
        let operation = match kind {
            Kind::Renewal => Operation::Renew { ttl: Ttl::secs(30).unwrap() },
            Kind::Leave => Operation::Release { ends_us: None },
            _ => Operation::Release { ends_us: Some(1) },
        };
        let share = if kind == Kind::Sharing { Share::Shared } else { Share::Exclusive };
        let call = Call { name: name.parse().unwrap(), owner, share, operation };
        let job = if kind == Kind::Blocking { Job::Blocking } else { Job::Call };
        queue.state.lock().add(job(
            call,
            Reply { answer, since: Instant::now(), until, is_sent: Arc::default() },
        ));
        asked
    }

    fn add_many(queue: &Queue, count: usize, kind: Kind) -> Vec<Asked> {
        (0..count).map(|number| add(queue, &format!("{kind:?}/{number}"), kind)).collect()
    }

    /// How many are taken, and whether they are renewals.
    fn size(load: Option<&TakenJobs>) -> (usize, bool) {
        load.map_or((0, false), |load| (load.jobs.len(), load.kind == Kind::Renewal))
    }

    #[tokio::test]
    async fn a_call_does_not_stand_behind_many_renewals() {
        let queue = Arc::new(Queue::default());
        let _renewals = add_many(&queue, 3 * RENEWALS_MAX, RENEWAL);
        let renewals = queue.take_now();
        assert_eq!(size(renewals.as_ref()), (RENEWALS_MAX, true));
        let _calls = add_many(&queue, 2 * ROWS_MAX, RELEASE);
        let mut sizes = Vec::new();
        while let Some(load) = queue.take_now() {
            sizes.push(size(Some(&load)));
        }
        let (calls, renewals) = ((ROWS_MAX, false), (RENEWALS_MAX, true));
        assert_eq!(sizes, [calls, renewals, calls, renewals]);
    }

    #[tokio::test]
    async fn a_lock_that_was_just_handed_over_is_not_released_behind_all_others() {
        let queue = Arc::new(Queue::default());
        let _others = add_many(&queue, 9 * ROWS_MAX, RELEASE);
        drop(queue.take_now());
        let _asked = add(&queue, "a", Kind::Leave);
        assert_eq!(queue.take_now().unwrap().names, ["a".parse::<LockName>().unwrap()]);
    }

    #[tokio::test]
    async fn requests_for_one_name_keep_their_order() {
        let queue = Arc::new(Queue::default());
        let kinds = [RENEWAL, RELEASE, RENEWAL, RENEWAL, RELEASE, RELEASE];
        let _asked = kinds.map(|kind| add(&queue, "a", kind));
        let _others = add_many(&queue, ROWS_MAX / 2, RELEASE);
        let mut order = Vec::new();
        while let Some(load) = queue.take_now() {
            let is_a = |job: &&Job| job.name().is_some_and(|name| name.as_str() == "a");
            let taken: Vec<_> = load.jobs.iter().filter(is_a).map(Kind::of).collect();
            assert!(taken.len() <= 1, "{taken:?} at a time");
            order.extend(taken);
        }
        assert_eq!(order, kinds);
        assert!(queue.state.lock().names.is_empty());
    }

    #[tokio::test]
    async fn shares_of_one_name_go_together_up_to_a_writer_or_an_owners_next_request() {
        let (queue, twice) = (Arc::new(Queue::default()), OwnerId::random());
        let _owners = [OwnerId::random(), twice, OwnerId::random(), twice]
            .map(|owner| add_by(&queue, "a", Kind::Sharing, owner));
        let _writer = add(&queue, "a", RELEASE);
        let _many: Vec<_> = (0..=SHARES_MAX).map(|_| add(&queue, "a", Kind::Sharing)).collect();
        for expected in [3, 1, 1, SHARES_MAX, 1] {
            let load = queue.take_now().unwrap();
            assert_eq!((load.jobs.len(), load.names.len()), (expected, 1));
            assert!(queue.take_now().is_none(), "two batches about one name");
        }
        assert!(queue.state.lock().names.is_empty());
    }

    #[tokio::test]
    async fn a_blocking_job_delays_no_request_for_its_name() {
        let queue = Arc::new(Queue::default());
        let _asked = ["a", "b"].map(|name| add(&queue, name, Kind::Blocking));
        let first = queue.take_now().unwrap();
        let _renewal = add(&queue, "b", RENEWAL);
        let renewal = queue.take_now().unwrap();
        assert_eq!((first.kind, renewal.kind), (Kind::Blocking, Kind::Renewal));
        assert!(queue.take_now().is_none(), "two at a time");
        drop(first);
        assert!(queue.take_now().is_none(), "two about one name");
        drop(renewal);
        assert_eq!(queue.take_now().unwrap().kind, Kind::Blocking);
    }

    #[tokio::test]
    async fn a_blocking_job_does_not_starve_behind_requests_for_its_name() {
        let queue = Arc::new(Queue::default());
        let _asked = [RELEASE, RELEASE, RENEWAL].map(|kind| add(&queue, "a", kind));
        let first = queue.take_now();
        let _patient = add(&queue, "a", Kind::Blocking);
        drop(first);
        for kind in [Kind::Blocking, RELEASE, RENEWAL] {
            let load = queue.take_now().unwrap();
            assert_eq!(load.kind, kind);
            assert!(queue.take_now().is_none(), "two about one name");
        }
        assert!(queue.state.lock().names.is_empty());
    }

    #[tokio::test]
    async fn a_job_that_waited_for_its_name_does_not_wait_for_its_lane_again() {
        let queue = Arc::new(Queue::default());
        let _asked = [RELEASE; 3].map(|kind| add(&queue, "a", kind));
        let _others = add_many(&queue, 9 * ROWS_MAX, RELEASE);
        for _ in 0..3 {
            assert!(queue.take_now().unwrap().names.contains(&"a".parse().unwrap()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn names_that_are_asked_for_again_and_again_starve_no_other() {
        let queue = Arc::new(Queue::default());
        let _first = add_many(&queue, ROWS_MAX, RELEASE);
        let _asked = add(&queue, "a", RELEASE);
        clock::sleep(Duration::from_millis(1)).await;
        let _again = add_many(&queue, ROWS_MAX, RELEASE);
        drop(queue.take_now());
        assert!(queue.take_now().unwrap().names.contains(&"a".parse().unwrap()));
    }

    #[tokio::test]
    async fn a_cancelled_job_is_not_sent_and_delays_nothing() {
        let queue = Arc::new(Queue::default());
        drop(add_many(&queue, 2 * ROWS_MAX, RELEASE));
        drop(add(&queue, "a", RENEWAL));
        let _asked = add(&queue, "a", RELEASE);
        assert_eq!(size(queue.take_now().as_ref()), (1, false));
        assert!(queue.take_now().is_none() && queue.state.lock().names.is_empty());
    }
}
