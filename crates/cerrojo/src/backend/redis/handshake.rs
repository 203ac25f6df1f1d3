//! Prepares a new connection: checks the server and loads scripts.

use std::sync::Arc;

use futures_util::future::join_all;
use redis::{Cmd, RedisResult, ServerErrorKind, Value};

use super::{
    dial::{Connection, Dial},
    error::{RedisError, refuses},
    info::Info,
    script::Script,
    timing::Deadlines,
    wire::Listener,
};
use crate::clock;

/// The steps that prepare a new connection.
#[derive(Clone, Default)]
pub(crate) struct Handshake {
    /// The listener and its channel.
    pub(crate) subscription: Option<(Listener, String)>,
    /// Checks the server's INFO, and may refuse the server.
    pub(crate) check_info: Option<InfoCheck>,
    /// Whether to read the server's sync settings too.
    pub(crate) reads_settings: bool,
    /// A further query, after INFO.
    pub(crate) probe: Option<Arc<dyn Probe>>,
    /// The scripts to preload. A call of an unknown script must be sent twice, and the process may exit in between.
    pub(crate) loads: Vec<&'static Script>,
}

pub(crate) type InfoCheck = Arc<dyn Fn(&Info) -> Result<(), RedisError> + Send + Sync>;

/// A query for the server of each new connection.
pub(crate) trait Probe: Send + Sync {
    fn question(&self, info: &Info) -> Cmd;

    /// None: the server refuses to answer.
    fn receive(&self, info: &Info, answer: Option<&Value>) -> Result<(), RedisError>;
}

impl Handshake {
    /// One round trip, and a second one for the probe and the scripts. These change the server, so they wait for the greeting.
    pub(super) async fn connect(
        &self,
        dial: &Dial,
        deadlines: &Deadlines,
    ) -> Result<Connection, RedisError> {
        let (listener, channel) = self.subscription.as_ref().map(|(it, of)| (it, of)).unzip();
        let (connection, greeting) = dial.dial(listener).await?;
        let subscribe = async {
            let Some(channel) = channel else { return Ok(()) };
            dial.subscribe(&connection, channel).await
        };
        let first_steps = async {
            Ok(tokio::join!(
                biased;
                subscribe,
                self.check_server(dial, &connection, deadlines),
                self.check_scripting(dial, &connection),
            ))
        };
        let ((), (subscribed, info, may_script)) = tokio::try_join!(biased; greeting, first_steps)?;
        let info = subscribed.and(info)?;
        may_script?;
        let (probed, loaded) =
            tokio::join!(biased; self.probe(&connection, &info), self.load(&connection));
        probed.and(loaded).map(|()| connection)
    }

    async fn check_scripting(&self, dial: &Dial, on: &Connection) -> Result<(), RedisError> {
        if self.check_info.is_none() {
            return Ok(());
        }
        // Locks must not wait for a stalled node of a cluster.
        let proved = clock::within(dial.limit / 4, run_script(on)).await;
        proved.unwrap_or(Ok(())).map_err(RedisError::Dial)
    }

    async fn load(&self, connection: &Connection) -> Result<(), RedisError> {
        let loaded = self.loads.iter().map(async |script| connection.ask(&script.load()).await);
        join_all(loaded).await.into_iter().try_for_each(|loaded| permitted(loaded).map(drop))
    }

    /// Repeats the checks on a connection that is in use.
    pub(super) async fn check(
        &self,
        dial: &Dial,
        connection: &Connection,
        deadlines: &Deadlines,
    ) -> Result<(), RedisError> {
        self.probe(connection, &self.check_server(dial, connection, deadlines).await?).await
    }

    /// The answer is empty for a cluster, and if there is no check.
    async fn check_server(
        &self,
        dial: &Dial,
        connection: &Connection,
        deadlines: &Deadlines,
    ) -> Result<Info, RedisError> {
        let Some(check_info) = &self.check_info else { return Ok(Info::default()) };
        if dial.is_cluster() {
            return Self::check_masters(dial, connection, check_info)
                .await
                .map(|()| Info::default());
        }
        let info = self.info(connection).await?;
        check_info(&info)?;
        info.time().into_iter().for_each(|time| deadlines.note(time));
        Ok(info)
    }

    async fn probe(&self, connection: &Connection, info: &Info) -> Result<(), RedisError> {
        let Some(probe) = &self.probe else { return Ok(()) };
        let answer = permitted(connection.ask(&probe.question(info)).await)?;
        probe.receive(info, answer.as_ref())
    }

    /// Locks are not to wait for a master that hangs.
    async fn check_masters(
        dial: &Dial,
        connection: &Connection,
        check_info: &InfoCheck,
    ) -> Result<(), RedisError> {
        let (question, wait_max) = (redis::cmd("INFO"), dial.limit / 4);
        match clock::within(wait_max, connection.ask(&question)).await {
            Ok(Ok(Value::Map(report))) => {
                report.iter().try_for_each(|(_, info)| check_info(&Info::of(info)))
            }
            _ => Ok(()),
        }
    }

    /// Empty if the user may not ask.
    async fn info(&self, connection: &Connection) -> Result<Info, RedisError> {
        let report = async { connection.ask(&redis::cmd("INFO")).await };
        let settings = async {
            if !self.reads_settings {
                return Ok(Value::Nil);
            }
            connection.ask(redis::cmd("CONFIG").arg("GET").arg("*append*")).await
        };
        let (report, settings) = tokio::join!(report, settings);
        let info = permitted(report)?.map(|report| Info::of(&report)).unwrap_or_default();
        Ok(info.with_settings(permitted(settings)?.unwrap_or(Value::Nil)))
    }
}

/// None: the user may not ask, or the server does not know the command.
fn permitted(answer: redis::RedisResult<Value>) -> Result<Option<Value>, RedisError> {
    match answer {
        Err(error) if refuses(&error) => Ok(None),
        answer => answer.map(Some).map_err(RedisError::Dial),
    }
}

/// Checks that the user may run scripts, before it takes a lock that it could not release.
async fn run_script(connection: &Connection) -> RedisResult<()> {
    let script = Script::new("return 1");
    let no_keys: [&str; 0] = [];
    let by_hash = script.call(&no_keys);
    let by_text = script.with_text(&by_hash);
    match tokio::join!(connection.ask(&by_text), connection.ask(&by_hash)) {
        (Err(error), _) => Err(error),
        (_, Err(error)) if error.kind() != ServerErrorKind::NoScript.into() => Err(error),
        _ => Ok(()),
    }
}
