//! Watches of keys, all in one stream.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::sync::{mpsc, watch};
use tonic::Streaming;

use super::{
    connection::Connection,
    error::{CallError, EtcdError},
    keys::KeySpace,
    link::Link,
    wire::{
        Keys, RangeRequest, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
        watch_create_request::FilterType, watch_request::RequestUnion,
    },
};
use crate::{
    clock,
    runtime::{mutex::Mutex, on_drop::OnDrop},
};

/// The events that a watch reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subject {
    key: Vec<u8>,
    /// Empty for a single key.
    range_end: Vec<u8>,
    has_writes: bool,
}

impl Subject {
    pub(super) fn deletion_of(key: &[u8]) -> Self {
        Self { key: key.to_vec(), range_end: Vec::new(), has_writes: false }
    }

    /// The key is deleted or written.
    pub(super) fn change_of(key: &[u8]) -> Self {
        Self { has_writes: true, ..Self::deletion_of(key) }
    }

    pub(super) fn deletion_in(keys: &Keys) -> Self {
        let RangeRequest { key, range_end, .. } = RangeRequest::all(keys);
        Self { key, range_end, has_writes: false }
    }
}

/// Reports the deletion or change of keys.
pub(super) struct Watches {
    link: Arc<Link>,
    /// The interval of probes, and the time limit for the first answer.
    limit: Duration,
    /// The probe.
    question: RangeRequest,
    stream: Mutex<Option<Arc<Stream>>>,
}

/// One stream with all its watches, until it ends.
struct Stream {
    requests: mpsc::UnboundedSender<WatchRequest>,
    /// The watches by id. `None` once the stream has ended.
    watches: Mutex<Option<HashMap<i64, watch::Sender<Seen>>>>,
    next: AtomicI64,
    question: RangeRequest,
    /// How many wait for a lock.
    waiters: AtomicUsize,
}

/// The state of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
enum Seen {
    Nothing,
    /// The server has confirmed the watch.
    Watched,
    Event,
}

/// The stream of a watch has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Broken;

/// How soon a stalled member must be detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A waiter depends on the watch.
    Waiter,
    /// The next heartbeat is soon enough.
    None,
}

/// A watch of one subject. It ends when this is dropped.
///
/// A new watch starts at the next revision. If any key is written just then, the watch is behind, and the server serves
/// it only ten times a second until it has caught up. So there are two watches at first: both are rarely behind.
pub(super) struct Watch {
    first: Option<OneWatch>,
    second: OneWatch,
}

/// How long both watches are kept. By then each has caught up.
const CAUGHT_UP: Duration = Duration::from_millis(250);

struct OneWatch {
    stream: Arc<Stream>,
    id: i64,
    urgency: Urgency,
    seen: watch::Receiver<Seen>,
}

impl Watches {
    pub(super) fn new(link: Arc<Link>, space: &KeySpace, limit: Duration) -> Self {
        Self { link, limit, question: RangeRequest::one(&space.store()), stream: Mutex::default() }
    }

    /// Every event after the return is reported.
    pub(super) async fn of(&self, subject: &Subject, urgency: Urgency) -> Result<Watch, Broken> {
        let first = self.begin(subject, urgency)?;
        let mut second = self.begin(subject, urgency)?;
        second.sees(Seen::Watched).await?;
        Ok(Watch { first: Some(first), second })
    }

    fn begin(&self, subject: &Subject, urgency: Urgency) -> Result<OneWatch, Broken> {
        let mut stream = self.stream.lock();
        if let Some(watch) = stream.as_ref().and_then(|stream| stream.watch(subject, urgency)) {
            return Ok(watch);
        }
        let new = stream.insert(self.open());
        new.watch(subject, urgency).ok_or(Broken)
    }

    /// A stream that begins with its first watch.
    fn open(&self) -> Arc<Stream> {
        let (requests, to_send) = mpsc::unbounded_channel();
        let stream = Arc::new(Stream {
            requests,
            watches: Mutex::new(Some(HashMap::new())),
            next: AtomicI64::new(0),
            question: self.question.clone(),
            waiters: AtomicUsize::new(0),
        });
        let (served, link, limit) = (Arc::clone(&stream), Arc::clone(&self.link), self.limit);
        // All watches break when the stream ends, for any reason.
        let ended = Arc::clone(&stream);
        let cleanup = OnDrop::new(move || drop(ended.watches.lock().take()));
        self.link.runtime.spawn(async move {
            if let Err(error) = served.serve(&link, to_send, limit).await {
                tell!(debug, %error, "etcd: the watches are restarted");
            }
            drop(cleanup);
        });
        stream
    }
}

impl Stream {
    /// Adds a watch. `None`: the stream has ended.
    fn watch(self: &Arc<Self>, subject: &Subject, urgency: Urgency) -> Option<OneWatch> {
        let (sender, seen) = watch::channel(Seen::Nothing);
        // Locked until the request is sent: `etcd grpc-proxy` ignores our ids, and numbers the requests from 0.
        let mut watches = self.watches.lock();
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        watches.as_mut()?.insert(id, sender);
        self.count(urgency, AtomicUsize::fetch_add);
        self.send(RequestUnion::CreateRequest(WatchCreateRequest {
            key: subject.key.clone(),
            range_end: subject.range_end.clone(),
            filters: if subject.has_writes { Vec::new() } else { vec![FilterType::Noput.into()] },
            watch_id: id,
        }));
        Some(OneWatch { stream: Arc::clone(self), id, urgency, seen })
    }

    fn count(&self, urgency: Urgency, change: impl FnOnce(&AtomicUsize, usize, Ordering) -> usize) {
        if urgency == Urgency::Waiter {
            change(&self.waiters, 1, Ordering::Relaxed);
        }
    }

    fn send(&self, request: RequestUnion) {
        // The watches notice the end of the stream by themselves.
        drop(self.requests.send(WatchRequest { request_union: Some(request) }));
    }

    async fn serve(
        &self,
        link: &Link,
        requests: mpsc::UnboundedReceiver<WatchRequest>,
        limit: Duration,
    ) -> Result<(), EtcdError> {
        let connection = link.connection().await?;
        let opened = clock::within(limit, connection.watch(requests)).await;
        let answers = opened.unwrap_or(Err(CallError::NoAnswer(limit).into()))?;
        tokio::select! {
            ended = self.receive(answers) => ended,
            ended = self.probe(&connection, limit) => ended,
            () = connection.ended() => Ok(()),
        }
    }

    /// Dispatches events until the stream ends.
    async fn receive(&self, mut answers: Streaming<WatchResponse>) -> Result<(), EtcdError> {
        while let Some(answer) = answers.message().await? {
            // A watch can be refused, for example after the authentication token has expired. A new stream retries it.
            if answer.created && answer.canceled {
                return Err(CallError::Answer("the watch was refused".into()).into());
            }
            self.deliver(&answer);
        }
        Ok(())
    }

    fn deliver(&self, answer: &WatchResponse) {
        let mut watches = self.watches.lock();
        let Some(watches) = watches.as_mut() else { return };
        if answer.canceled {
            watches.remove(&answer.watch_id);
        } else if let Some(watch) = watches.get(&answer.watch_id) {
            let has_event = !answer.events.is_empty();
            watch.send_replace(if has_event { Seen::Event } else { Seen::Watched });
        }
    }

    /// Probes the member while there are waiters, because a stalled member looks like an idle one. Ready when the
    /// stream is no longer usable or needed.
    async fn probe(&self, connection: &Connection, limit: Duration) -> Result<(), EtcdError> {
        while !self.end_unused() {
            clock::sleep(limit).await;
            if self.waiters.load(Ordering::Relaxed) > 0 {
                let answer = connection.ask(self.question.clone()).await;
                if answer.as_ref().is_err_and(EtcdError::needs_another_member) {
                    connection.retire();
                    return answer.map(drop);
                }
            }
        }
        Ok(())
    }

    /// The next watch opens a new stream.
    fn end_unused(&self) -> bool {
        let mut watches = self.watches.lock();
        let is_unused = watches.as_ref().is_none_or(HashMap::is_empty);
        if is_unused {
            watches.take();
        }
        is_unused
    }
}

impl Watch {
    /// Ready when there was an event, or may have been.
    pub(super) async fn event(&mut self) -> Result<(), Broken> {
        if let Some(first) = &mut self.first {
            let either = async {
                tokio::select! {
                    seen = first.sees(Seen::Event) => seen,
                    seen = self.second.sees(Seen::Event) => seen,
                }
            };
            if let Ok(seen) = clock::within(CAUGHT_UP, either).await {
                return seen;
            }
            self.first = None;
        }
        self.second.sees(Seen::Event).await
    }
}

impl OneWatch {
    async fn sees(&mut self, wanted: Seen) -> Result<(), Broken> {
        self.seen.wait_for(|seen| *seen >= wanted).await.map(drop).map_err(|_| Broken)
    }
}

impl Drop for OneWatch {
    fn drop(&mut self) {
        if let Some(watches) = self.stream.watches.lock().as_mut() {
            watches.remove(&self.id);
        }
        self.stream.count(self.urgency, AtomicUsize::fetch_sub);
        let cancel = WatchCancelRequest { watch_id: self.id };
        self.stream.send(RequestUnion::CancelRequest(cancel));
    }
}
