//! A child process that acquires and releases locks on command, so that a test can freeze or kill it.

use std::{collections::HashMap, time::Duration};

use cerrojo::{
    Guard, Instant, Locker, Result, Token,
    spi::{Backend, Lease},
};
use cerrojo_testbed::Process;

use crate::{
    child::{opened, say, talk},
    test::{Outcome, runtime},
    time::{LONG, ttl},
    waiter::NAME,
};

/// The role of such a child.
pub const ROLE: &str = "waiter";

/// A grant as a child reports it.
#[derive(Debug)]
pub struct Granted {
    pub at: Instant,
    pub remaining: Duration,
    /// 0 if the store has no tokens.
    pub token: u64,
}

/// A child that has opened the store.
pub struct Child(pub Process);

impl Child {
    pub fn open(url: &str) -> Outcome<Self> {
        opened(&[ROLE, url]).map(Self)
    }

    /// Tells the child to acquire the lock. [`granted`](Self::granted) reads the result.
    pub fn wait_for_lock(&mut self, ttl_ms: u64) -> Outcome {
        Ok(self.0.say(&format!("acquire {NAME} {ttl_ms}"))?)
    }

    pub fn granted(&self) -> Outcome<Granted> {
        let line = self.0.line(LONG)?;
        let parts: Vec<&str> = line.split(' ').collect();
        let ["granted", at, remaining, token] = parts[..] else { return Err(line.into()) };
        let remaining = Duration::from_nanos(remaining.parse()?);
        Ok(Granted { at: Instant::from_nanos(at.parse()?), remaining, token: token.parse()? })
    }

    pub fn release(&mut self) -> Outcome {
        self.ask(&format!("release {NAME}"), "released")
    }

    /// Tells the child to wait for `count` different names.
    pub fn wait_for_many(&mut self, count: usize) -> Outcome {
        self.ask(&format!("wait {count}"), "waiting")
    }

    fn ask(&mut self, line: &str, done: &str) -> Outcome {
        match self.0.ask(line, LONG)? {
            answer if answer == done => Ok(()),
            other => Err(other.into()),
        }
    }
}

/// The child's side. `open` connects to the store.
pub fn play<T: Token, B: Backend<Lease: Lease<Token = T>>>(
    open: impl Future<Output = Result<Locker<B>>>,
    token_of: fn(&Guard<T>) -> u64,
) -> Result<()> {
    let runtime = runtime();
    let locks = runtime.block_on(open)?;
    let mut held = HashMap::new();
    say("open");
    talk(&runtime, async |words| obey(&locks, &mut held, token_of, words).await);
    Ok(())
}

async fn obey<T: Token>(
    locks: &Locker<impl Backend<Lease: Lease<Token = T>>>,
    held: &mut HashMap<String, Guard<T>>,
    token_of: fn(&Guard<T>) -> u64,
    words: &[&str],
) -> Result<String> {
    match *words {
        ["acquire", name, ttl_ms] => {
            let ttl = ttl(ttl_ms.parse().unwrap());
            let guard = locks.acquire(name).ttl(ttl).wait(LONG * 2).await?;
            let (at, remaining) = (Instant::now(), guard.remaining());
            let token = token_of(&guard);
            held.insert(name.to_owned(), guard);
            Ok(format!("granted {} {} {token}", at.as_nanos(), remaining.as_nanos()))
        }
        ["release", name] => {
            let guard = held.remove(name).unwrap();
            guard.release().await.map(|()| "released".to_owned())
        }
        ["wait", count] => {
            for number in 0..count.parse().unwrap() {
                let locks = locks.clone();
                tokio::spawn(async move { locks.acquire(job(number).as_str()).await });
            }
            Ok("waiting".to_owned())
        }
        _ => panic!("no command {words:?}"),
    }
}

/// The name of one of many locks.
pub fn job(number: usize) -> String {
    format!("job/{number}")
}
