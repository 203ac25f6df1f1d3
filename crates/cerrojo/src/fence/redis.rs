//! Fences for keys in Redis. The lock is in any fenced store.
//!
//! Each key has a fence of its own, in the same slot. One script checks the token, raises the fence and makes the access.
//! [`LUA`] is the whole check, for programs in other languages.
//!
//! ```no_run
//! # use cerrojo::{FencedGuard, fence::redis::RedisFence};
//! # async fn book(guard: FencedGuard) -> Result<(), Box<dyn std::error::Error>> {
//! let mut redis = redis::Client::open("redis://data.example")?.get_multiplexed_async_connection().await?;
//! let fence = RedisFence::default();
//! let balance: Option<i64> = fence.under(&guard).get(&mut redis, "account:7").await?;
//! fence.under(&guard).set(&mut redis, "account:7", balance.unwrap_or(0) + 10).await?;
//! # Ok(())
//! # }
//! ```
//!
//! **A fence is as durable as its Redis.** A crash or a failover that loses writes takes the fence back with the data. A policy
//! `allkeys-*` may evict the fence alone. In both cases an older holder is admitted again.
//!
//! Time limits and retries are those of your connection. All methods may be dropped at any time; the access may then still happen.

use std::{error::Error as StdError, sync::LazyLock};

use redis::{
    FromRedisValue, RedisError, ServerErrorKind, ToRedisArgs, ToSingleRedisArg, aio::ConnectionLike,
};

use super::{
    OtherLock, PresentedGrant, ReadOnly, Stale,
    check::{Under, takes_a_grant},
};
use crate::{
    LockName, StoreId,
    net::script::{CAPACITY, Script},
};

static COMMAND: LazyLock<FencedScript> =
    LazyLock::new(|| FencedScript::new(include_str!("lua/command.lua")));
static FIELDS: LazyLock<FencedScript> =
    LazyLock::new(|| FencedScript::new(include_str!("lua/fields.lua")));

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
    let script = Script::new(include_str!("lua/start_again.lua"));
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

/// The check in Lua, to put before a script. Its first lines say how to call it.
pub const LUA: &str = include_str!("lua/fence.lua");

/// A Lua script of your own, which runs only if the fence of each of its keys admits the token.
///
/// It sees its own `KEYS` and `ARGV`, as without a fence. A key that is not in `KEYS` is not protected.
#[derive(Clone, Debug)]
pub struct FencedScript(Script);

impl FencedScript {
    /// Puts the check before `lua`, but after a first line such as `#!lua flags=allow-oom`. Does no I/O.
    ///
    /// The line numbers in Redis's errors count [the check](LUA) too.
    #[must_use]
    pub fn new(lua: &str) -> Self {
        let lua = lua.trim_start_matches('\u{feff}');
        let flags = lua.split_once('\n').filter(|_| lua.starts_with("#!"));
        Self(Script::new(&match flags {
            Some((flags, rest)) => format!("{}\n{LUA}{rest}", flags.trim_end()),
            None => format!("{LUA}{lua}"),
        }))
    }

    /// A reader's token is checked as a read, and any other as a write.
    pub(in crate::fence) async fn run<T: FromRedisValue>(
        &self,
        redis: &mut impl ConnectionLike,
        (grant, lock): (PresentedGrant, Option<&LockName>),
        keys: Vec<Vec<u8>>,
        arguments: impl ToRedisArgs,
    ) -> Result<T, KeyError> {
        let access = if grant.token.is_reader() { "read" } else { "write" };
        let access = lock.map_or_else(|| access.to_owned(), |name| format!("{access} {name}"));
        let mut call = self.0.call_for(keys.len() * 2, CAPACITY);
        keys.iter().fold(&mut call, |call, key| call.arg(key.as_slice()));
        keys.iter().fold(&mut call, |call, key| call.arg(fence_key(key)));
        call.arg(arguments).arg(grant.token.get()).arg(grant.store.to_string()).arg(access);
        let answer = self.0.send(redis, &call).await;
        let answer = answer.map_err(|error| KeyError::of_call(error, &keys, grant, lock))?;
        T::from_redis_value(answer).map_err(|error| KeyError::OtherType(error.into()))
    }
}

/// The key that holds the fence of `key`: `cerrojo-fence:{KEY}`, or `cerrojo-fence:tagged:KEY` if `key` has a hash tag.
///
/// The key and its fence are in one slot of a cluster, unless `key` is empty, or contains `}` without having a hash tag.
///
/// Each key has a fence, and not each hash tag, because one tag often covers data under many locks.
#[must_use]
pub fn fence_key(key: &[u8]) -> Vec<u8> {
    if has_hash_tag(key) {
        [b"cerrojo-fence:tagged:", key].concat()
    } else {
        [b"cerrojo-fence:{", key, b"}"].concat()
    }
}

/// Whether there is something between the first `{` and the next `}`.
fn has_hash_tag(key: &[u8]) -> bool {
    let mut after_brace = key.iter().skip_while(|byte| **byte != b'{').skip(1);
    after_brace.position(|byte| *byte == b'}').is_some_and(|length| length > 0)
}

/// Why an access to a fenced key has no result.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The holder has been overtaken. Nothing was changed; do nothing more for it.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// A reader has tried to write. Nothing was changed.
    #[error(transparent)]
    ReadOnly(#[from] ReadOnly),
    /// The token is from another store than the earlier ones, so it cannot be compared. Nothing was changed.
    #[error(
        "the fence of {key:?} accepts tokens of store {expected}, but this token is from store \
         {presented}: if the store was replaced, the fence has to adopt the new one first"
    )]
    OtherStore {
        /// The key, as text.
        key: String,
        /// The store that the fence knows.
        expected: StoreId,
        /// The store that was named with the token.
        presented: StoreId,
    },
    /// The fence's key holds something else than a fence. Nothing was changed.
    #[error(
        "the fence of {key:?} is damaged: restore its key, which begins with `cerrojo-fence:`, or \
         delete it once no holder of an older token is still working"
    )]
    Damaged {
        /// The key, as text.
        key: String,
    },
    /// Redis answered with an error. The fence may have been raised, and a script keeps what it wrote before it failed.
    #[error("Redis refused the access{advice}")]
    Failed {
        /// What to do, after a colon; empty if the source says it all.
        advice: &'static str,
        /// The driver's error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// No answer came. The access may have happened, or may still happen, but not after a newer holder's.
    #[error("Redis did not answer: the access may or may not have happened")]
    Indeterminate(#[source] Box<dyn StdError + Send + Sync>),
    /// The access has happened, but its answer does not fit the type that was asked for.
    #[error("the access has happened, but its answer is not of the type that was asked for")]
    OtherType(#[source] Box<dyn StdError + Send + Sync>),
    /// The fence is bound to another lock name. Nothing was changed.
    #[error(transparent)]
    OtherLock(#[from] OtherLock),
}

impl KeyError {
    /// `keys` are those of the call, without their fences.
    fn of_call(
        error: RedisError,
        keys: &[Vec<u8>],
        grant: PresentedGrant,
        lock: Option<&LockName>,
    ) -> Self {
        let refusal = other_lock(&error, lock).or_else(|| refusal(&error, keys, grant));
        refusal.unwrap_or_else(|| Self::of_driver(error))
    }

    fn of_driver(error: RedisError) -> Self {
        let advice = if error.kind() == ServerErrorKind::CrossSlot.into() {
            ": in a cluster, the keys of a script need one hash tag, and so does a key that contains `}`"
        } else if error.code().is_some() {
            ""
        } else {
            return Self::Indeterminate(error.into());
        };
        Self::Failed { advice, source: error.into() }
    }

    fn damaged(key: &[u8]) -> Self {
        Self::Damaged { key: String::from_utf8_lossy(key).into_owned() }
    }
}

/// The name may have spaces, and ends with `;`.
fn other_lock(error: &RedisError, presented: Option<&LockName>) -> Option<KeyError> {
    let (_, text) =
        error.detail().filter(|_| error.code() == Some("FENCELOCK"))?.split_once(' ')?;
    let expected = text.rsplit_once(';')?.0.parse().ok()?;
    Some(OtherLock { expected, presented: presented.cloned() }.into())
}

/// Reads the errors that `lua/fence.lua` lists.
fn refusal(error: &RedisError, keys: &[Vec<u8>], grant: PresentedGrant) -> Option<KeyError> {
    let mut words = error.detail()?.split(' ');
    let key = keys.get(words.next()?.parse::<usize>().ok()?.checked_sub(1)?)?;
    let (presented, value) = (grant.token.get(), words.next()?);
    match error.code()? {
        "FENCESTALE" => Some(Stale { presented, highest: value.parse().ok()? }.into()),
        "FENCESTORE" => Some(KeyError::OtherStore {
            key: String::from_utf8_lossy(key).into_owned(),
            expected: value.parse().ok()?,
            presented: grant.store,
        }),
        "FENCEDAMAGED" => Some(KeyError::damaged(key)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_keeps_the_hash_tag_of_its_key_or_makes_the_key_one() {
        for (key, fence) in [
            ("a", "cerrojo-fence:{a}"),
            ("{a}", "cerrojo-fence:tagged:{a}"),
            ("}x{a}:y", "cerrojo-fence:tagged:}x{a}:y"),
            ("a{b", "cerrojo-fence:{a{b}"),
            ("a{}{b}", "cerrojo-fence:{a{}{b}}"),
        ] {
            assert_eq!(fence_key(key.as_bytes()), fence.as_bytes());
        }
    }
}
