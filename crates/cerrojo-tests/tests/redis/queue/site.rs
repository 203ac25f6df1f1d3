//! The environment of the tests: a private server, looks at what is in it, and waiters.

use std::{future::Future, io, time::Duration};

use cerrojo::{ApproximateGuard, Drift, Locker, NoToken, Options, backend::redis::Redis};
use cerrojo_testbed::{RedisServer, Reply};
use cerrojo_tests::{Outcome, bounded, eventually, queue::QueueSite, runtime};
use libtest_mimic::Trial;

pub(crate) type Locks = Locker<Redis>;
/// The guard of this store.
pub(crate) type Held = ApproximateGuard;

/// The lock of most tests in the server, its queue, and what those in it want.
pub(crate) const LOCK: &str = "cerrojo:{a}";
pub(crate) const QUEUE: &str = "cerrojo:{a}:line";
pub(crate) const WANTS: &str = "cerrojo:{a}:wants";
/// The server's clock counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

/// A test on a server of its own, in a runtime of its own.
pub(crate) fn test<F, W>(name: impl Into<String>, proof: F) -> Trial
where
    F: FnOnce(Site) -> W + Send + 'static,
    W: Future<Output = Outcome>,
{
    Trial::test(name, move || {
        let site = Site { server: RedisServer::start()? };
        runtime().block_on(bounded(proof(site)))
    })
}

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) server: RedisServer,
}

impl Site {
    pub(crate) async fn locks_with(&self, options: &str) -> Outcome<Locks> {
        Ok(open(&self.url(options)).await?)
    }

    pub(crate) fn ask(&self, words: &[&str]) -> io::Result<Reply> {
        self.server.command(words)
    }

    pub(crate) fn number(&self, words: &[&str]) -> Outcome<i64> {
        match self.ask(words)? {
            Reply::Integer(number) => Ok(number),
            other => Err(format!("{words:?}: {other}").into()),
        }
    }

    pub(crate) async fn until_waiting_in(&self, queue: &str, count: i64) -> Outcome {
        let what = format!("{count} in the queue");
        eventually(&what, || Ok(self.number(&["ZCARD", queue])? == count)).await
    }
}

/// Without an allowance for drift, so that validity is as long as it can be.
pub(crate) async fn open(url: &str) -> cerrojo::Result<Locks> {
    let mut options = Options::default();
    options.drift = Drift { rate_ppm: 0, fixed: Duration::ZERO };
    Ok(Locker::with_options(Redis::connect(url).await?, options))
}

impl QueueSite for Site {
    type Token = NoToken;
    type Backend = Redis;

    fn token_of(_: &Held) -> u64 {
        0
    }

    fn port(&self) -> u16 {
        self.server.port()
    }

    fn url_at(&self, port: u16, options: &str) -> String {
        format!("redis://127.0.0.1:{port}?{options}")
    }

    async fn locks(&self) -> Outcome<Locks> {
        self.locks_with("").await
    }

    async fn locks_that_listen_at(&self, port: u16) -> Outcome<Locks> {
        Ok(open(&self.url_at(port, "")).await?)
    }

    async fn owner(&self) -> Outcome<Option<String>> {
        match self.ask(&["GET", LOCK])? {
            Reply::Text(value) => Ok(Some(value.chars().take(32).collect())),
            _ => Ok(None),
        }
    }

    async fn kept(&self) -> Outcome<Duration> {
        let kept = u64::try_from(self.number(&["PTTL", LOCK])?).unwrap_or(0);
        Ok(Duration::from_millis(kept) + ROUNDING)
    }

    async fn waiting(&self) -> Outcome<i64> {
        self.number(&["ZCARD", QUEUE])
    }

    async fn is_at_rest(&self) -> Outcome<bool> {
        const SCRIPT: &str = "local time = redis.call('TIME') \
            for place, owner in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do \
              local ends, wake = string.match(redis.call('HGET', KEYS[2], owner), '^(%d+) (%d+) ') \
              local since = place == 1 and time[1] * 1000 + time[2] / 1000 or ends - 6000 \
              if wake - since <= 2200 then return 0 end \
            end return 1";
        Ok(self.ask(&["EVAL", SCRIPT, "2", QUEUE, WANTS])? == "1")
    }

    async fn free_by_hand(&self) -> Outcome {
        Ok(self.ask(&["DEL", LOCK]).map(drop)?)
    }

    async fn hold_silently(&self, millis: u64) -> Outcome {
        let answer = self.ask(&["SET", LOCK, "somebody", "NX", "PX", &millis.to_string()])?;
        if answer == "OK" { Ok(()) } else { Err("it is held".into()) }
    }
}
