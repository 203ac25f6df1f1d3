//! The state of an HTTP fence in Redis.

use std::{fmt, sync::LazyLock};

use futures_util::{FutureExt, future::BoxFuture};
use redis::aio::ConnectionLike;

use super::turns::{Entry, TurnId, Turns, failed, other_lock};
use crate::{
    ErrorKind, LockName, Result,
    fence::{
        PresentedGrant,
        redis::{FencedScript, KeyError},
    },
    net::script::Script,
};

static ENTER: LazyLock<FencedScript> =
    LazyLock::new(|| FencedScript::new(include_str!("../lua/enter.lua")));
static LEAVE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("../lua/leave.lua")));

/// Keeps the state in Redis, where it is [as durable as that server](crate::fence::redis).
///
/// A resource's turn is [a key](Self::key) with a fence like any other. Only turns begin with `cerrojo-fence:turn:`, so an ACL
/// can allow `DEL` for turns alone.
#[derive(Clone)]
pub struct RedisTurns<C> {
    redis: C,
    service: String,
}

impl<C> RedisTurns<C> {
    /// `redis` should reconnect by itself, as `ConnectionManager` and `ClusterConnection` do. Does no I/O.
    ///
    /// `service` keeps the resources apart from those of other services in the same Redis.
    pub fn new(redis: C, service: impl Into<String>) -> Self {
        Self { redis, service: service.into() }
    }

    /// The key of a resource's turn, `cerrojo-fence:turn:{SERVICE:RESOURCE}`. Adopt another store, or lower the fence, at this key.
    #[must_use]
    pub fn key(&self, resource: &str) -> String {
        format!("cerrojo-fence:turn:{{{}:{resource}}}", self.service)
    }
}

impl<C: ConnectionLike + Clone + Send + Sync> RedisTurns<C> {
    async fn admit(
        &self,
        resource: &str,
        grant: PresentedGrant,
        lock: Option<&LockName>,
        turn: &TurnId,
    ) -> Result<Entry> {
        let (mut redis, keys) = (self.redis.clone(), vec![self.key(resource).into_bytes()]);
        match ENTER.run::<String>(&mut redis, (grant, lock), keys, turn.as_str()).await {
            Ok(holder) => Ok(Entry::Admitted(holder.into())),
            Err(KeyError::Stale(stale)) => Ok(Entry::Stale(stale)),
            Err(KeyError::OtherStore { expected, .. }) => Ok(Entry::OtherStore(Some(expected))),
            Err(KeyError::OtherLock(refusal)) => Err(other_lock(refusal)),
            Err(error @ KeyError::Damaged { .. }) => Err(failed(ErrorKind::Corrupt, error)),
            // The driver may have sent the script twice, so even a refusal proves nothing.
            Err(error) => Err(failed(ErrorKind::Indeterminate, error)),
        }
    }
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Turns for RedisTurns<C> {
    fn enter<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, None, turn).boxed()
    }

    fn enter_named<'a>(
        &'a self,
        resource: &'a str,
        grant: PresentedGrant,
        lock: &'a LockName,
        turn: &'a TurnId,
    ) -> BoxFuture<'a, Result<Entry>> {
        self.admit(resource, grant, Some(lock), turn).boxed()
    }

    fn leave<'a>(&'a self, resource: &'a str, turn: &'a TurnId) -> BoxFuture<'a, Result<()>> {
        let (mut redis, mut call) = (self.redis.clone(), LEAVE.call(&[self.key(resource)]));
        call.arg(turn.as_str());
        async move {
            let left = LEAVE.send(&mut redis, &call).await;
            left.map(drop).map_err(|error| failed(ErrorKind::Indeterminate, error))
        }
        .boxed()
    }

    fn reopen<'a>(&'a self, resource: &'a str) -> BoxFuture<'a, Result<bool>> {
        let (mut redis, call) = (self.redis.clone(), redis::Cmd::del(self.key(resource)));
        async move {
            let deleted = call.query_async(&mut redis).await;
            deleted.map_err(|error| failed(ErrorKind::Indeterminate, error))
        }
        .boxed()
    }
}

/// Leaves out the connection, which may show a password.
impl<C> fmt::Debug for RedisTurns<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisTurns").field("service", &self.service).finish_non_exhaustive()
    }
}
