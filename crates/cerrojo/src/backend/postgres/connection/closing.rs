//! Closes a connection that may still have a request in flight.
//!
//! A server does not notice a dead client while it waits for a row, for NOTIFY's lock or for a standby. Its process
//! would keep a connection slot. So the request is cancelled too.

use std::{pin::pin, time::Duration};

use tokio::task::JoinHandle;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Connection;
use crate::{
    backend::postgres::error::PgError,
    clock::{self, Instant},
    runtime::process::spawn_confined,
};

/// The least age of a request that is cancelled. Cancelling a wait for a standby commits locally, and notifies the next
/// holder of a hand-over. After half of its 2 s a hand-over is renewed before use, and that renewal waits for a standby
/// again.
const CANCEL_AFTER: Duration = Duration::from_millis(1_500);
/// The time limit for cancelling. After that the server is unreachable or stalled.
const LIMIT: Duration = Duration::from_secs(1);

/// The task that closes a worker's previous connection. There is one at most.
#[derive(Default)]
pub(crate) struct Closing(Option<JoinHandle<()>>);

impl Closing {
    /// Waits for the previous task, then closes this connection. Its last request was sent at `asked`.
    pub(crate) async fn with(
        &mut self,
        connection: Connection,
        asked: Instant,
        in_flight: TaskTrackerToken,
    ) {
        if let Some(earlier) = self.0.take() {
            drop(earlier.await);
        }
        self.0 = Some(spawn_confined(async move {
            close(connection, asked).await;
            drop(in_flight);
        }));
    }
}

/// Closes the connection once its request is answered or cancelled.
pub(crate) async fn close(connection: Connection, asked: Instant) {
    let cancel = connection.cancel();
    let mut closed = pin!(connection.closed());
    let end = asked + CANCEL_AFTER;
    let cancelled = async {
        match clock::until(end, &mut closed).await {
            Ok(why) if is_answered(&why) => {}
            // The network may be broken while the server still waits.
            Ok(_) => {
                clock::sleep_until(end).await;
                cancel.await;
            }
            Err(_) => {
                cancel.await;
                closed.await;
            }
        }
    };
    let _ = clock::until(end.max(Instant::now()) + LIMIT, cancelled).await;
}

/// Whether the request has ended at the server: it closed the connection cleanly, or with an error of its own.
fn is_answered(why: &PgError) -> bool {
    match why {
        PgError::Closed => true,
        PgError::Call(error) => error.as_db_error().is_some(),
        _ => false,
    }
}
