//! The master, as Sentinels know it.

use std::{pin::Pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{FromRedisValue, RedisConnectionInfo, Value};

use super::{
    error::{CallError, RedisError},
    info::Info,
    server::{Connector, Location, Server},
    wire::Listener,
};
use crate::{
    clock::{self, Instant},
    net::url::Address,
};

/// The Sentinels, and the name of their master.
#[derive(Clone)]
pub(super) struct Sentinels {
    pub(super) addresses: Vec<Address>,
    pub(super) master: String,
    pub(super) login: RedisConnectionInfo,
}

/// The result of one of the concurrent requests.
enum Reply {
    /// `None`: that Sentinel knows no master of this name.
    Named(Option<Address>),
    Connected(Address, Server),
    Failed(Rank, RedisError),
}

/// How useful an error is, in rising order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Sentinel,
    Unknown,
    Master,
}

type Asked<'a> = FuturesUnordered<Pin<Box<dyn Future<Output = Reply> + Send + 'a>>>;

impl Sentinels {
    /// Connects to the master. All Sentinels are asked at once, and each master that they name is tried. So a stalled
    /// Sentinel causes little delay.
    ///
    /// A network partition can give two masters. Clients that reach both must agree, so they take the one that most
    /// Sentinels name.
    pub(super) async fn connect(
        &self,
        connector: &Connector,
        settings: &RedisConnectionInfo,
        (listener, limit): (&Listener, Duration),
    ) -> Result<Server, RedisError> {
        let start = Instant::now();
        // End before the caller's limit, so that it gets the real error.
        let (soon, end) = (start + limit / 8, start + limit * 9 / 10);
        let asked =
            self.addresses.iter().map(|address| Box::pin(self.ask(connector, address)) as _);
        let mut asked: Asked<'_> = asked.collect();
        let (mut named, mut masters, mut why) = (Vec::new(), Vec::new(), None);
        while !self.is_settled(&named, &masters)
            && let due = if masters.is_empty() { end } else { soon }
            && let Ok(Some(reply)) = clock::until(due, asked.next()).await
        {
            match reply {
                Reply::Connected(master, server) => masters.push((master, server)),
                Reply::Named(Some(master)) => {
                    if !named.contains(&master) {
                        let tried = try_master(connector, master.clone(), settings, listener);
                        asked.push(Box::pin(tried));
                    }
                    named.push(master);
                }
                Reply::Named(None) => note(&mut why, Rank::Unknown, RedisError::Unmonitored),
                Reply::Failed(rank, error) => note(&mut why, rank, error),
            }
        }
        // The address breaks a tie, so that all clients agree.
        let chosen = masters.into_iter().max_by(|(a, _), (b, _)| {
            votes(&named, a).cmp(&votes(&named, b)).then_with(|| a.cmp(b))
        });
        if let Some((_, server)) = chosen {
            return Ok(server);
        }
        let silent = || RedisError::from(CallError::DialTooSlow(limit));
        Err(match (why, named.pop()) {
            (Some((Rank::Master, error)), _) => error,
            (_, Some(master)) => of_master(&master, silent()),
            (Some((_, error)), None) => error,
            (None, None) => silent(),
        })
    }

    /// Whether a majority of the Sentinels names one of these masters.
    fn is_settled(&self, named: &[Address], masters: &[(Address, Server)]) -> bool {
        masters.iter().any(|(master, _)| votes(named, master) > self.addresses.len() / 2)
    }

    async fn ask(&self, connector: &Connector, address: &Address) -> Reply {
        let failed = |error: RedisError| {
            Reply::Failed(Rank::Sentinel, error.elsewhere("the Sentinel", address))
        };
        let sentinel = match connector.connect(&Location::Host(address.clone()), &self.login).await
        {
            Ok(sentinel) => sentinel,
            Err(error) => return failed(error),
        };
        let mut question = redis::cmd("SENTINEL");
        question.arg("GET-MASTER-ADDR-BY-NAME").arg(&self.master);
        match sentinel.ask(&question).await {
            Ok(Value::Nil) => Reply::Named(None),
            Ok(answer) => match FromRedisValue::from_redis_value(answer) {
                Ok((host, port)) => Reply::Named(Some(Address { host, port })),
                Err(error) => failed(CallError::Answer(error.to_string()).into()),
            },
            Err(error) => failed(RedisError::Dial(error)),
        }
    }
}

fn note(why: &mut Option<(Rank, RedisError)>, rank: Rank, error: RedisError) {
    if why.as_ref().is_none_or(|(before, _)| *before <= rank) {
        *why = Some((rank, error));
    }
}

/// How many Sentinels name this master.
fn votes(named: &[Address], master: &Address) -> usize {
    named.iter().filter(|named| *named == master).count()
}

fn of_master(master: &Address, error: RedisError) -> RedisError {
    error.elsewhere("the master that Sentinel names", master)
}

/// Connects to a master and checks its role. Sentinels may still name a master that has become a replica.
async fn try_master(
    connector: &Connector,
    master: Address,
    settings: &RedisConnectionInfo,
    listener: &Listener,
) -> Reply {
    let failed = |error| Reply::Failed(Rank::Master, of_master(&master, error));
    let to = Location::Host(master.clone());
    let (server, greeting) = match connector.open(&to, settings, Some(Arc::clone(listener))).await {
        Ok(opened) => opened,
        Err(error) => return failed(error),
    };
    let role = server.ask(redis::cmd("INFO").arg("replication"));
    if let Err(error) = greeting.await {
        return failed(error);
    }
    match role.await {
        Ok(answer) if Info::of(&answer).is_replica() => failed(RedisError::Replica),
        Err(error) if error.code().is_none() => failed(RedisError::Dial(error)),
        // A user who may not ask finds out at the first write.
        _ => Reply::Connected(master, server),
    }
}
