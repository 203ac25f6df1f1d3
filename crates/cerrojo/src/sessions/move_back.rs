//! The session for a lock that returns to its own TTL, after somebody has renewed it with a longer one.
//!
//! The lock is safe in the longer session. So a renewal does not depend on a new one, which may need a new connection.

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;

use super::{Session, SessionStore, client::Client, live::LiveSession, runtime};
use crate::{Result, Ttl, clock};

/// A renewal waits for the session for a twentieth of the TTL, and this long at most. A later renewal finds a slower one.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How far an unfinished move has come.
pub(super) enum MoveBack<S: Session> {
    NotBegun,
    /// A task opens its target.
    Opening(oneshot::Receiver<Result<Arc<LiveSession<S>>>>),
    /// It may still take effect, and its target could end within a renewed validity. So a renewal needs another move, which voids it.
    Sent,
}

impl<S: Session> MoveBack<S> {
    /// A session with this TTL or a longer one. `None`: there is none yet, and the lock may be renewed where it is.
    pub(super) async fn target(
        &mut self,
        client: &Arc<Client<impl SessionStore<Session = S>>>,
        ttl: Ttl,
    ) -> Result<Option<Arc<LiveSession<S>>>> {
        if matches!(self, Self::NotBegun) {
            let ((sender, opened), opener) = (oneshot::channel(), Arc::clone(client));
            // Without a receiver the session is dropped.
            let open = async move { drop(sender.send(opener.session_of(ttl).await)) };
            runtime::spawn(client.store.home(), open);
            *self = Self::Opening(opened);
        }
        let Self::Opening(opened) = self else { return client.session_of(ttl).await.map(Some) };
        let wait = WAIT_MAX.min(ttl.get() / 20);
        let Ok(opened) = clock::within(wait, opened).await else { return Ok(None) };
        *self = Self::NotBegun;
        if let Ok(Err(error)) = &opened {
            tell!(debug, %error, "a lock stays in a longer session, since no other could be opened");
        }
        // Other locks may have filled it since an earlier renewal.
        Ok(opened.ok().and_then(Result::ok).filter(|live| !live.is_full()))
    }
}
