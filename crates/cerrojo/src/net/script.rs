//! A Lua script for Redis, and the commands that load and call it. The stores and the fences share this.

use redis::{Arg, Cmd, RedisResult, ServerErrorKind, ToRedisArgs, Value, aio::ConnectionLike};

/// The initial capacity of a call, in arguments and bytes. It fits all but the longest names.
pub(crate) const CAPACITY: (usize, usize) = (16, 512);

/// A script's text and the hash by which a server that has seen it knows it.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) text: String,
    pub(crate) hash: String,
}

impl Script {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), hash: redis::Script::new(text).get_hash().to_owned() }
    }

    /// Joins the parts at run time, so that the binary contains each part only once.
    pub(crate) fn joined(parts: &[&str]) -> Self {
        Self::new(&parts.concat())
    }

    /// A call by the script's hash. The caller appends the arguments.
    pub(crate) fn call(&self, keys: &[impl ToRedisArgs]) -> Cmd {
        let mut command = self.call_for(keys.len(), CAPACITY);
        command.arg(keys);
        command
    }

    /// The start of a call with this many keys, which the caller appends. `capacity` is in arguments and bytes.
    pub(crate) fn call_for(&self, keys: usize, capacity: (usize, usize)) -> Cmd {
        let mut command = Cmd::with_capacity(capacity.0, capacity.1);
        command.arg("EVALSHA").arg(&self.hash).arg(keys);
        command
    }

    /// The command that loads the script.
    pub(crate) fn load(&self) -> Cmd {
        let mut command = redis::cmd("SCRIPT");
        command.arg("LOAD").arg(&self.text);
        command
    }

    /// A copy of `call` with the script's text instead of its hash, as needed after SCRIPT FLUSH, a restart or a
    /// failover.
    pub(crate) fn with_text(&self, call: &Cmd) -> Cmd {
        let mut command = redis::cmd("EVAL");
        command.arg(&self.text);
        for argument in call.args_iter().skip(2) {
            if let Arg::Simple(argument) = argument {
                command.arg(argument);
            }
        }
        command
    }

    /// Sends `call`, and repeats it once with the text if the server lacks the script. The driver's own way would load
    /// the script on all nodes of a cluster.
    pub(crate) async fn send(
        &self,
        redis: &mut impl ConnectionLike,
        call: &Cmd,
    ) -> RedisResult<Value> {
        match call.query_async(redis).await {
            Err(error) if error.kind() == ServerErrorKind::NoScript.into() => {
                self.with_text(call).query_async(redis).await
            }
            answer => answer,
        }
    }
}
