//! `POST /v1/acquire`

use std::{sync::Arc, time::Duration};

use cerrojo::{LockName, OwnerId, OwnerOrigin, clock};

use super::{
    acquisition::{Acquired, Acquisition, Answer},
    caller::Caller,
    json::Json,
    later::Later,
    lease,
};
use crate::{
    grants::KeptLease,
    protocol::{Problem, answers::Grant, requests::AcquireRequest},
    state::State,
    wait::settle,
};

/// How long a lease stays in a session of this server. On etcd and ZooKeeper, a lock that is released sooner saves three writes.
const IN_SESSION_MAX: Duration = Duration::from_millis(100);

/// Acquire a lock
///
/// With `answer_within`, a wait is a series of short requests. Without it, the request stays open while it waits, and a client that
/// closes it leaves the queue.
#[cfg_attr(test, utoipa::path(post, path = "/v1/acquire", request_body = AcquireRequest,
    responses((status = 200, description = "The lock is granted.", body = Grant),
        (status = 202, description = "Not yet: repeat the request at once.", body = crate::protocol::answers::NotYet))))]
pub(super) async fn acquire(
    caller: Caller,
    Json(fields): Json<AcquireRequest>,
) -> Result<Later, Problem> {
    let acquisition = Acquisition::new(caller.clone(), fields).await?;
    let answered = acquisition.start(|acquired, answer| hand_out(caller, acquired, answer));
    Ok(Later::new(async { answered.await.map(Json) }))
}

async fn hand_out(
    caller: Caller,
    Acquired { name, origin, terms, lease, turn, lockers }: Acquired,
    answer: Answer<Grant>,
) {
    let (state, is_in_session) = (Arc::clone(&caller.state), lease.is_in_session());
    let unkept = state.grants.put_lease(&name, KeptLease { lease, lockers });
    drop(turn);
    let is_gone = answer.send(Ok(Grant::new(&name, &terms, caller.report.received))).is_err();
    // The rest is no work of an open request.
    drop(caller);
    if is_gone && origin == OwnerOrigin::New {
        // Nobody knows the owner id. If this fails, the TTL frees the lock.
        drop(lease::end(&state, (&name, terms.owner), None).await);
    } else if let Some(kept) = unkept {
        settle(kept.lease).await;
    } else if is_in_session {
        settle_later(&state, &name, terms.owner).await;
    }
}

async fn settle_later(state: &State, name: &LockName, owner: OwnerId) {
    state.stopping.run_until_cancelled(clock::sleep(IN_SESSION_MAX)).await;
    if let Some(kept) = state.grants.take_lease(name, owner) {
        settle(kept.lease).await;
    }
}
