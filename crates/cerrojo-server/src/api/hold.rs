//! `POST /v1/hold`: a lock that is held while its answer is open.

use std::{convert::Infallible, time::Duration};

use axum::{body::Body, response::Response};
use cerrojo::{
    AnyLocker, ApproximateGuard, Delegated, ErrorKind, Instant, LockName, OwnerOrigin, clock,
};
use tokio::sync::{mpsc, watch};

use super::{
    acquire::{Acquired, Acquisition},
    caller::Caller,
    json::{self, Json, Later},
    lease,
};
use crate::{
    owners::Claim,
    protocol::{
        Problem,
        answers::{Grant, HoldLine, Term, Terms, millis},
        requests::AcquireRequest,
        values::SILENCE_MAX,
    },
};

/// The longest validity that a line promises. The lock of a silent machine is released soon after this time.
const PROMISE_MAX: Duration = Duration::from_secs(20);
/// How long a move waits for the old connection to the store.
const DETACH_LIMIT: Duration = Duration::from_secs(1);
/// How many lines are buffered for a client that does not read. One place stays free for the last line.
const LINES_MAX: usize = 4;

/// Hold a lock by a connection
///
/// It waits like `acquire`. Then the answer stays open, with one JSON object on each line, and the server renews the lease.
/// When the client goes, the lock is released, unless the client has named the owner, or has renewed the lease by it.
#[cfg_attr(test, utoipa::path(post, path = "/v1/hold", request_body = AcquireRequest,
    responses((status = 200, description = "The lock is granted. The schema is that of one line.",
        body = HoldLine, content_type = "application/x-ndjson"),
        (status = 202, description = "Not yet: repeat the request at once.", body = crate::protocol::answers::NotYet))))]
pub(super) async fn hold(
    caller: Caller,
    Json(fields): Json<AcquireRequest>,
) -> Result<Later, Problem> {
    let acquisition = Acquisition::new(caller.clone(), fields).await?;
    let answered = acquisition.start(async |acquired, answer| {
        let (lines, unsent) = mpsc::channel(LINES_MAX);
        // If the client has gone, the hold finds its lines closed.
        drop(answer.send(Ok(unsent)));
        Hold::new(caller, acquired, lines).await.run().await;
    });
    Ok(Later::new(async { answered.await.map(response) }))
}

fn response(mut lines: mpsc::Receiver<String>) -> Response {
    let lines = futures_util::stream::poll_fn(move |context| {
        lines.poll_recv(context).map(|line| line.map(Ok::<_, Infallible>))
    });
    json::stream("application/x-ndjson", Body::from_stream(lines))
}

struct Hold {
    caller: Caller,
    name: LockName,
    origin: OwnerOrigin,
    terms: Terms,
    guard: ApproximateGuard,
    claim: Claim,
    lockers: watch::Receiver<AnyLocker>,
    lines: mpsc::Sender<String>,
    /// Until when the client may rely on the last line.
    promised: Instant,
    /// Whether the server has connected to the store anew, and the guard is still of the old connection.
    needs_move: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    ClientGone,
    Lost,
    Replaced,
    Stopping,
}

impl Hold {
    async fn new(caller: Caller, acquired: Acquired, lines: mpsc::Sender<String>) -> Self {
        let Acquired { name, origin, terms, lease, mut claim, lockers } = acquired;
        if claim.owner() != terms.owner {
            let other = caller.state.owners.claim(&name, terms.owner, Default::default()).await;
            claim = other.map_or(claim, |(other, _)| other);
        }
        claim.mark_answered();
        let (guard, promised) = (keep(lease, origin), Instant::now() + PROMISE_MAX);
        let promised = promised.min(terms.valid_until);
        Self {
            caller,
            name,
            origin,
            terms,
            guard,
            claim,
            lockers,
            lines,
            promised,
            needs_move: false,
        }
    }

    async fn run(mut self) {
        let mut grant = Grant::new(&self.name, &self.terms, self.caller.report.received);
        grant.valid_for_ms = grant.valid_for_ms.min(millis(PROMISE_MAX));
        self.send(&HoldLine::Granted(grant));
        let end = loop {
            if let Some(end) = self.keep().await {
                break end;
            }
            self = Box::pin(self.moved()).await;
        };
        let caller = self.caller.clone();
        let outcome = match end {
            End::ClientGone if self.origin == OwnerOrigin::New => self.release().await,
            End::Lost => self.lose(),
            _ => self.leave(end).await,
        };
        caller.report.log("hold_end", outcome);
    }

    /// Sends `held` lines until the hold ends. `None`: the hold should move to the new connection to the store.
    async fn keep(&mut self) -> Option<End> {
        loop {
            let until = self.guard.valid_until().unwrap_or(self.promised);
            let taken = self.caller.note((&self.name, self.terms.owner), until, None);
            self.caller.state.events.renewed(&self.name, self.terms.owner.short(), until);
            tokio::select! {
                biased;
                () = self.claim.replaced() => return Some(End::Replaced),
                () = self.lines.closed() => return Some(End::ClientGone),
                () = self.guard.lost() => return Some(End::Lost),
                () = taken.cancelled() => return Some(End::Lost),
                () = self.caller.state.stopping.cancelled() => return Some(End::Stopping),
                Ok(()) = self.lockers.changed() => self.needs_move = true,
                () = clock::sleep(SILENCE_MAX.min(self.terms.ttl.get() / 3)) => {}
            }
            self.say_held();
            if self.needs_move {
                return None;
            }
        }
    }

    fn say_held(&mut self) {
        if let Some(until) = self.guard.valid_until().filter(|_| self.lines.capacity() > 1) {
            self.promised = until.min(Instant::now() + PROMISE_MAX);
            let term = Term::new(&self.name, self.caller.report.received, self.promised);
            self.send(&HoldLine::Held(term));
        }
    }

    /// Moves the lease to the new connection to the store, since the old password may stop working. A failed move is tried again
    /// after the next line.
    async fn moved(mut self) -> Self {
        let locker = self.lockers.borrow_and_update().clone();
        let (name, Terms { owner, ttl, .. }) = (&self.name, self.terms);
        let Ok(mut lease) = locker.resume_for(name, owner, ttl).await else { return self };
        let detached = self.caller.state.tasks.spawn(self.guard.detach());
        if self.origin == OwnerOrigin::New {
            // The new guard would take the old one's last call for a renewal by the client.
            let is_alone = matches!(clock::within(DETACH_LIMIT, detached).await, Ok(Ok(Ok(()))));
            let again = locker.resume_for(name, owner, ttl).await;
            if !is_alone || again.is_err() {
                self.origin = OwnerOrigin::Named;
            }
            lease = again.unwrap_or(lease);
        }
        Self { guard: keep(lease, self.origin), needs_move: false, ..self }
    }

    fn send(&self, line: &HoldLine) {
        send(&self.lines, line);
    }

    async fn release(self) -> &'static str {
        let lease = (&self.name, self.terms.owner);
        let release = async { self.guard.release().await.map(|()| None) };
        outcome(&lease::recorded(&self.caller.state, lease, release).await.map(drop))
    }

    /// A broken lock stays held for as long as the client may rely on it, so that it can stop its work.
    fn lose(self) -> &'static str {
        self.send(&HoldLine::Lost { name: self.name.to_string() });
        let Self { guard, promised, .. } = self;
        tokio::spawn(async move {
            clock::sleep_until(promised).await;
            guard.detach().await
        });
        ErrorKind::Lost.as_str()
    }

    /// Leaves the lease in the store. A client that is still there gets a whole TTL to come back.
    async fn leave(self, end: End) -> &'static str {
        let Self { caller, name, terms, guard, lines, claim: _claim, .. } = self;
        let (locker, mut until) = (caller.state.store.locker(), guard.valid_until());
        let mut left = guard.detach().await;
        if end == End::Stopping {
            let renewed = locker.renew(&name, terms.owner, terms.ttl).await;
            left = renewed.map(|renewed| until = Some(renewed.valid_until()));
            let is_lost = left.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost);
            let line = match until.filter(|_| !is_lost) {
                Some(until) => HoldLine::Reconnect(Term::new(&name, caller.report.received, until)),
                None => HoldLine::Lost { name: name.to_string() },
            };
            send(&lines, &line);
        }
        outcome(&left)
    }
}

/// Starts the renewals. A client that has not named the owner learns it from the grant, and may go on with it at any server. So
/// that guard checks before each renewal whether somebody else has renewed. To check and renew in one step would need a new
/// function in each PostgreSQL store.
fn keep(lease: Delegated, origin: OwnerOrigin) -> ApproximateGuard {
    match origin {
        OwnerOrigin::New => lease.keep_until_taken_over(),
        OwnerOrigin::Named => lease.keep(),
    }
}

fn send(lines: &mpsc::Sender<String>, line: &HoldLine) {
    // Sending fails only if the client has gone.
    drop(lines.try_send(json::line(line)));
}

fn outcome(ended: &cerrojo::Result<()>) -> &'static str {
    ended.as_ref().map_or_else(|error| error.kind().as_str(), |()| "ok")
}
