//! The listener: one connection that receives the notifications for all waiters of a store.
//!
//! It is separate from the workers' connections, where notifications would wait for batches and would not pass a pooler. It sends
//! itself a test notification, because PgBouncer can accept LISTEN and deliver nothing.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;
use tokio_postgres::{AsyncMessage, types::Type};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    config::{Config, Listen},
    connection::{self, Connection, MessageHandler, OTHERS_LIMIT},
    error::PgError,
    requests::Value,
    worker::Workers,
};
use crate::{
    OwnerId,
    clock::{self, Instant},
    runtime::{mutex::Mutex, on_drop::OnDrop, process::spawn_confined, rng},
    spi::waiters::Waiters,
};

/// How often the connection is checked.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The pause before reconnecting, at first and at most.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(10));
/// The longest pause if no notifications arrive. The server may only have been busy.
const RECONNECT_SILENT: Duration = Duration::from_secs(60);
/// The polling interval without notifications: at least, at most, and for each waiter of this process.
const POLL: (Duration, Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(1), Duration::from_millis(1));
/// The payload of the test notification.
const HELLO: &str = "hello";
/// NOTIFY waits for all other notifiers, which may wait for a standby. The lock timeout saves the connection then.
const NOTIFY: &str =
    "SELECT pg_catalog.set_config('lock_timeout', $3, true), pg_catalog.pg_notify($1, $2)";

/// Owns the listening task, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Listener {
    shared: Arc<ListenerState>,
    _ends: DropGuard,
}

#[derive(Debug)]
struct ListenerState {
    config: Config,
    /// Empty while notifications do not arrive.
    channel: Mutex<String>,
    waiters: Arc<Waiters>,
    workers: Weak<Workers>,
    is_running: AtomicBool,
    has_warned: AtomicBool,
    ended: CancellationToken,
}

impl Listener {
    /// Does no I/O.
    pub(super) fn new(config: &Config, waiters: Arc<Waiters>, workers: &Arc<Workers>) -> Self {
        let ended = CancellationToken::new();
        let shared = ListenerState {
            config: config.clone(),
            channel: Mutex::default(),
            waiters,
            workers: Arc::downgrade(workers),
            is_running: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            ended: ended.clone(),
        };
        Self { shared: Arc::new(shared), _ends: ended.drop_guard() }
    }

    /// Starts the task, unless it runs.
    pub(super) fn start(&self) {
        if self.shared.config.listen != Listen::No
            && !self.shared.is_running.swap(true, Ordering::AcqRel)
        {
            // The task ends with its runtime. The next caller then starts another one.
            let shared = Arc::clone(&self.shared);
            let running = OnDrop::new(move || {
                shared.set_channel(String::new());
                shared.is_running.store(false, Ordering::Release);
            });
            spawn_confined(listen(Arc::clone(&self.shared), running));
        }
    }

    /// The notification channel; empty while notifications do not arrive.
    pub(super) fn channel(&self) -> String {
        self.shared.channel.lock().clone()
    }

    pub(super) fn is_listening(&self) -> bool {
        !self.shared.channel.lock().is_empty()
    }

    /// The pause before a waiter's next request, if the store has suggested `after`.
    pub(super) fn ask_again_in(&self, after: Duration) -> Duration {
        if self.is_listening() {
            return after;
        }
        let waiting = u32::try_from(self.shared.waiters.count()).unwrap_or(u32::MAX);
        let poll = POLL.2.saturating_mul(waiting).clamp(POLL.0, POLL.1);
        after.min(rng::jitter(poll))
    }
}

impl ListenerState {
    /// On a change all waiters ask again: they may have missed notifications, and must update their channel.
    fn set_channel(&self, channel: String) {
        let has_changed = *self.channel.lock() != channel;
        *self.channel.lock() = channel;
        if has_changed {
            self.waiters.wake_all();
        }
    }

    fn warn_once(&self, why: &PgError) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tell!(warn, %why, "LISTEN is not heard: waiters ask again and again instead");
        }
    }
}

/// Listens until the store is dropped. It reconnects after 50 ms, doubling up to 10 s. If the test notification does not arrive,
/// it retries after 10 s, doubling up to 60 s. Waiters poll meanwhile.
async fn listen(shared: Arc<ListenerState>, _running: OnDrop<impl FnOnce()>) {
    let mut pause = RECONNECT.0;
    loop {
        let stopped = tokio::select! {
            () = shared.ended.cancelled() => return,
            stopped = listen_once(&shared) => stopped,
        };
        shared.set_channel(String::new());
        match stopped {
            // The store was dropped while the listener connected: a short job must not end with a warning.
            _ if shared.ended.is_cancelled() || shared.workers.strong_count() == 0 => return,
            Stopped::Disconnected(why) => {
                tell!(debug, %why, "the listener reconnects");
                pause = RECONNECT.0;
            }
            Stopped::NoNotifications(why) => {
                shared.warn_once(&why);
                pause = (pause * 2).clamp(RECONNECT.1, RECONNECT_SILENT);
            }
            Stopped::NotConnected(why) => {
                shared.warn_once(&why);
                pause = (pause * 2).clamp(RECONNECT.0, RECONNECT.1);
            }
        }
        tokio::select! {
            () = shared.ended.cancelled() => return,
            () = clock::sleep(rng::jitter(pause)) => {}
        }
    }
}

/// How listening ended.
enum Stopped {
    Disconnected(PgError),
    /// Connected, but no notifications arrive: a pooler in transaction mode accepts LISTEN.
    NoNotifications(PgError),
    /// Also if the test notification could not be sent.
    NotConnected(PgError),
}

async fn listen_once(shared: &Arc<ListenerState>) -> Stopped {
    let received = Arc::new(Notify::new());
    let mut connection = match Connection::dial(&shared.config.for_listening(), OTHERS_LIMIT).await
    {
        Ok(connection) => connection,
        Err(why) => return Stopped::NotConnected(why),
    };
    // Each connection has a new channel, because the server may not have noticed the end of the last connection. The prefix
    // tells `lock_grant_next` that this client renews a provisional lease before it is used.
    let channel = format!("cerrojo_2_{}", OwnerId::random().to_hex());
    connection.set_handler(handler(shared, channel.clone(), &received));
    let start = Instant::now();
    let end = start + shared.config.call_limit;
    if let Err(why) = connection.run(end, &format!("LISTEN \"{channel}\"")).await {
        connection::close(connection, start).await;
        return Stopped::NotConnected(why);
    }
    match self_test(shared, &mut connection, (&channel, &received)).await {
        Ok(()) => shared.set_channel(prove_presence(shared, &mut connection, channel).await),
        Err(why @ PgError::NoNotifications(_)) => {
            unlisten(shared, &mut connection, &channel).await;
            return Stopped::NoNotifications(why);
        }
        Err(why) => return Stopped::NotConnected(why),
    }
    loop {
        if let Ok(why) = clock::within(HEARTBEAT, connection.receive()).await {
            return Stopped::Disconnected(why);
        }
        let end = Instant::now() + shared.config.call_limit;
        if let Err(why) = connection.query(end, "SELECT 1", &[] as &[(_, Type)]).await {
            return Stopped::Disconnected(why);
        }
    }
}

/// Takes an advisory lock, by which the server sees when this connection has closed: see `lock_is_there`. Returns the channel
/// that says so, or the plain one for a role without that right. `pg_stat_activity` would show the connection only to a role with
/// more rights.
async fn prove_presence(
    shared: &ListenerState,
    connection: &mut Connection,
    channel: String,
) -> String {
    let end = Instant::now() + shared.config.call_limit;
    let lock = format!(
        "LISTEN \"{channel}+\"; SELECT pg_catalog.pg_advisory_lock(pg_catalog.hashtextextended('{channel}+', 0))"
    );
    if connection.run(end, &lock).await.is_ok() { channel + "+" } else { channel }
}

/// A pooler lends the listening connection to other clients. If the pool is idle, our next statement gets it again.
async fn unlisten(shared: &ListenerState, connection: &mut Connection, channel: &str) {
    let end = Instant::now() + shared.config.call_limit;
    drop(connection.run(end, &format!("UNLISTEN \"{channel}\"")).await);
}

/// Sends the test notification on a worker's connection, and waits for it.
async fn self_test(
    shared: &ListenerState,
    connection: &mut Connection,
    (channel, received): (&str, &Notify),
) -> Result<(), PgError> {
    let Some(workers) = shared.workers.upgrade() else {
        return Err(PgError::Closed);
    };
    let text = |text: &str| Value::Text(text.to_owned());
    let limit = shared.config.call_limit;
    let row_wait = text(&(limit / 2).as_millis().to_string());
    let parameters = vec![text(channel), text(HELLO), row_wait];
    workers.query(NOTIFY.to_owned(), parameters).await?;
    drop(workers);
    tokio::select! {
        () = received.notified() => Ok(()),
        why = connection.receive() => Err(why),
        () = clock::sleep(limit) => Err(PgError::NoNotifications(limit)),
    }
}

fn handler(shared: &Arc<ListenerState>, channel: String, received: &Arc<Notify>) -> MessageHandler {
    let (waiters, received) = (Arc::clone(&shared.waiters), Arc::clone(received));
    Box::new(move |message| {
        if let AsyncMessage::Notification(notification) = message {
            match notification.payload() {
                HELLO if notification.channel() == channel => received.notify_one(),
                // Another client's test notification: a pooler has lent us the session on which it listens.
                HELLO => {}
                payload => waiters.dispatch(payload.as_bytes()),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_wait_the_less_often_each_of_them_polls() {
        let config =
            super::super::config::conninfo::parse("postgres://h?listen=no&user=u").unwrap();
        let waiters = Arc::new(Waiters::default());
        let workers = Arc::new(Workers::new(config.clone()));
        let listener = Listener::new(&config, Arc::clone(&waiters), &workers);
        let mut registered = Vec::new();
        for (waiting, at_most_ms) in
            [(1, 100), (100, 100), (500, 500), (1_000, 1_000), (3_000, 1_000)]
        {
            registered.extend(
                (registered.len()..waiting)
                    .map(|n| waiters.register(n.to_be_bytes().to_vec(), Instant::now())),
            );
            let poll = listener.ask_again_in(Duration::from_secs(10));
            let at_most = Duration::from_millis(at_most_ms);
            assert!((at_most / 2..=at_most).contains(&poll), "{poll:?} with {waiting}");
        }
        assert_eq!(listener.ask_again_in(Duration::ZERO), Duration::ZERO);
    }
}
