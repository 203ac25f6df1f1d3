//! `POST /v1/acquire`

use std::{sync::Arc, time::Duration};

use cerrojo::{LockName, OwnerId, OwnerOrigin, clock};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{
    acquisition::{Acquired, Acquisition, settle},
    caller::{Caller, failed},
    json::Json,
    lease,
};
use crate::{
    protocol::{Problem, answers::Grant, requests::AcquireRequest},
    state::State,
};

/// How long a lease stays in a session of this server. On etcd and ZooKeeper, a lock that is released sooner saves three writes.
const IN_SESSION_MAX: Duration = Duration::from_millis(100);

/// Acquire a lock
///
/// The request stays open while it waits. A client that closes it leaves the queue.
#[cfg_attr(test, utoipa::path(post, path = "/v1/acquire", request_body = AcquireRequest,
    responses((status = 200, description = "The lock is granted.", body = Grant))))]
pub(super) async fn acquire(
    caller: Caller,
    Json(fields): Json<AcquireRequest>,
) -> Result<Json<Grant>, Problem> {
    let acquisition = Acquisition::new(caller.clone(), fields).await?;
    let ((answer, answered), gone) = (oneshot::channel(), CancellationToken::new());
    let _gone_on_drop = gone.clone().drop_guard();
    caller.state.tasks.clone().spawn(async move {
        match acquisition.obtain(&gone).await {
            Ok(acquired) => Box::pin(hand_out(caller, acquired, answer)).await,
            Err(problem) => drop(answer.send(Err(problem))),
        }
    });
    answered.await.map_err(|_| failed())?.map(Json)
}

async fn hand_out(
    caller: Caller,
    Acquired { name, origin, terms, lease, turn, .. }: Acquired,
    answer: oneshot::Sender<Result<Grant, Problem>>,
) {
    let (state, is_in_session) = (Arc::clone(&caller.state), lease.is_in_session());
    let unkept = state.grants.put_lease(&name, lease);
    drop(turn);
    let is_gone = answer.send(Ok(Grant::new(&name, &terms, caller.report.received))).is_err();
    // The rest is no work of an open request.
    drop(caller);
    if is_gone && origin == OwnerOrigin::New {
        // Nobody knows the owner id. If this fails, the TTL frees the lock.
        drop(lease::end(&state, &name, terms.owner).await);
    } else if let Some(lease) = unkept {
        settle(lease).await;
    } else if is_in_session {
        settle_later(&state, &name, terms.owner).await;
    }
}

async fn settle_later(state: &State, name: &LockName, owner: OwnerId) {
    state.stopping.run_until_cancelled(clock::sleep(IN_SESSION_MAX)).await;
    if let Some(lease) = state.grants.take_lease(name, owner) {
        settle(lease).await;
    }
}
