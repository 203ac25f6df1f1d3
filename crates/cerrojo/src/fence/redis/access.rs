//! The accesses to a fenced key.

use std::sync::LazyLock;

use redis::{FromRedisValue, ToRedisArgs, ToSingleRedisArg, aio::ConnectionLike};

use super::{error::KeyError, keys::fence_key, script::FencedScript};
use crate::{
    StoreId,
    fence::under::{Under, takes_a_grant},
    net::script::Script,
};

static COMMAND: LazyLock<FencedScript> =
    LazyLock::new(|| FencedScript::new(include_str!("../lua/command.lua")));
static FIELDS: LazyLock<FencedScript> =
    LazyLock::new(|| FencedScript::new(include_str!("../lua/fields.lua")));

/// The fences of all keys. It has no connection: each access takes yours, to one server or to a cluster.
///
/// A fence never expires, and stays when its key is deleted. The first token tells it its store.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default)]
pub struct RedisFence;

takes_a_grant!(RedisFence);

impl RedisFence {
    /// From now on the fence of `key` accepts tokens of `store`. Call this after the store was replaced.
    ///
    /// The fence forgets the greatest token of the old store, so make sure that no holder of its tokens is still at work.
    /// To adopt the store that it knows changes nothing.
    ///
    /// # Errors
    ///
    /// [`KeyError::Damaged`], [`KeyError::Failed`], [`KeyError::Indeterminate`].
    pub async fn adopt(
        &self,
        redis: &mut impl ConnectionLike,
        store: StoreId,
        key: impl ToSingleRedisArg,
    ) -> Result<(), KeyError> {
        start_again(redis, key, Some(store)).await
    }

    /// The fence of `key` forgets its greatest token and its lock's name, and keeps its store.
    ///
    /// Call this after a token of another lock name has raised the fence too far. **Stop all holders first:** a stale one would pass.
    ///
    /// # Errors
    ///
    /// As [`RedisFence::adopt`].
    pub async fn lower(
        &self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
    ) -> Result<(), KeyError> {
        start_again(redis, key, None).await
    }
}

/// Adopts a store, or without one lowers the fence.
async fn start_again(
    redis: &mut impl ConnectionLike,
    key: impl ToSingleRedisArg,
    store: Option<StoreId>,
) -> Result<(), KeyError> {
    let script = Script::new(include_str!("../lua/start_again.lua"));
    let key = key.to_redis_args().concat();
    let mut call = script.call(&[fence_key(&key)]);
    call.arg(store.map(|store| store.to_string()));
    script.send(redis, &call).await.map(drop).map_err(|error| match error.code() {
        Some("FENCEDAMAGED") => KeyError::damaged(&key),
        _ => KeyError::of_driver(error),
    })
}

/// Each access is one script. A read raises the fence too: afterwards no older holder writes.
///
/// All fail with a [`KeyError`]. Those that may write refuse a reader's grant.
impl Under<'_, RedisFence> {
    /// `GET`. Ask for an `Option` if the key may be missing.
    pub async fn get<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
    ) -> Result<T, KeyError> {
        self.read_script(redis, &COMMAND, key, "GET").await
    }

    /// `SET`, which also removes an expiry. For its options, use [`command`](Self::command).
    pub async fn set(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
    ) -> Result<(), KeyError> {
        self.command(redis, "SET", key, value).await
    }

    /// `DEL`. Returns whether the key existed. Its fence stays.
    pub async fn delete(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
    ) -> Result<bool, KeyError> {
        self.script(redis, &COMMAND, key, "DEL").await
    }

    /// `HGET`. All fields of a hash have one fence.
    pub async fn hget<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
        field: impl ToSingleRedisArg,
    ) -> Result<T, KeyError> {
        self.read_script(redis, &COMMAND, key, ("HGET", field)).await
    }

    /// `HGETALL`, as a map or as pairs.
    pub async fn hget_all<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
    ) -> Result<T, KeyError> {
        self.read_script(redis, &COMMAND, key, "HGETALL").await
    }

    /// `HSET` for any number of fields. Returns how many are new.
    pub async fn hset(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
        fields: &[(impl ToSingleRedisArg, impl ToSingleRedisArg)],
    ) -> Result<u64, KeyError> {
        self.script(redis, &FIELDS, key, ("HSET", fields)).await
    }

    /// `HDEL` for any number of fields. Returns how many existed.
    pub async fn hdel(
        self,
        redis: &mut impl ConnectionLike,
        key: impl ToSingleRedisArg,
        fields: &[impl ToSingleRedisArg],
    ) -> Result<u64, KeyError> {
        self.script(redis, &FIELDS, key, ("HDEL", fields)).await
    }

    /// Any command whose first argument is its only key, as a write: `command(&mut redis, "SET", "k", ("v", "EX", 60))`.
    ///
    /// It takes up to 7,000 arguments. The answer passes through Lua, where integers are exact only up to 2^53.
    pub async fn command<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        name: &str,
        key: impl ToSingleRedisArg,
        arguments: impl ToRedisArgs,
    ) -> Result<T, KeyError> {
        self.script(redis, &COMMAND, key, (name, arguments)).await
    }

    /// Runs a script that may write, if the fences of all `keys` admit the token. There must be at least one key.
    ///
    /// `keys` and `arguments` are each one value, a tuple or a slice. For no argument, pass `None::<&str>`.
    pub async fn script<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        script: &FencedScript,
        keys: impl ToRedisArgs,
        arguments: impl ToRedisArgs,
    ) -> Result<T, KeyError> {
        self.grant.token.for_write()?;
        self.read_script(redis, script, keys, arguments).await
    }

    /// As [`script`](Self::script), but a reader may call it too. The fence does not see whether the script writes.
    pub async fn read_script<T: FromRedisValue>(
        self,
        redis: &mut impl ConnectionLike,
        script: &FencedScript,
        keys: impl ToRedisArgs,
        arguments: impl ToRedisArgs,
    ) -> Result<T, KeyError> {
        script.run(redis, (self.grant, self.lock), keys.to_redis_args(), arguments).await
    }
}
