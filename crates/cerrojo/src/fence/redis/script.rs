//! Scripts behind the fence's check, and how they are sent.

use redis::{FromRedisValue, ToRedisArgs, aio::ConnectionLike};

use super::{error::KeyError, keys::fence_key};
use crate::{
    LockName,
    fence::PresentedGrant,
    net::script::{CAPACITY, Script},
};

/// The check in Lua, to put before a script. Its first lines say how to call it.
pub const LUA: &str = include_str!("../lua/fence.lua");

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
