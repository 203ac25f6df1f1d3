//! Prepares a new connection: checks the server and loads scripts.

use std::sync::Arc;

use futures_util::future::join_all;
use redis::{Cmd, RedisResult, ServerErrorKind, Value};

use super::{
    dial::{Connection, Dial, Listener},
    error::{RedisError, refuses},
    info::Info,
    script::Script,
    timing::Deadlines,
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
    /// The steps go side by side, so that a distant server is connected within the time limit.
    pub(super) async fn connect(
        &self,
        dial: &Dial,
        deadlines: &Deadlines,
    ) -> Result<Connection, RedisError> {
        let (listener, channel) = self.subscription.as_ref().map(|(it, of)| (it, of)).unzip();
        let mut connection = dial.dial(listener).await?;
        let same = connection.clone();
        let subscribe = async {
            let Some(channel) = channel else { return Ok(()) };
            dial.subscribe(same.clone(), channel).await
        };
        let (subscribed, checked, may_script, loaded) = tokio::join!(
            biased;
            subscribe,
            self.check(dial, &mut connection, deadlines),
            self.check_scripting(dial, same.clone()),
            self.load(&same),
        );
        subscribed.and(checked).and(may_script).and(loaded).map(|()| connection)
    }

    async fn check_scripting(&self, dial: &Dial, mut on: Connection) -> Result<(), RedisError> {
        if self.check_info.is_none() {
            return Ok(());
        }
        // Locks must not wait for a stalled node of a cluster.
        let proved = clock::within(dial.limit / 4, run_script(&mut on)).await;
        proved.unwrap_or(Ok(())).map_err(RedisError::Dial)
    }

    async fn load(&self, connection: &Connection) -> Result<(), RedisError> {
        let loaded = self.loads.iter().map(|script| {
            let mut same = connection.clone();
            async move { same.ask(&script.load()).await }
        });
        join_all(loaded).await.into_iter().try_for_each(|loaded| permitted(loaded).map(drop))
    }

    pub(super) async fn check(
        &self,
        dial: &Dial,
        connection: &mut Connection,
        deadlines: &Deadlines,
    ) -> Result<(), RedisError> {
        let Handshake { check_info: Some(check_info), probe, .. } = self else {
            return Ok(());
        };
        if dial.is_cluster() {
            return Self::check_masters(dial, connection, check_info).await;
        }
        let info = self.info(connection).await?;
        check_info(&info)?;
        info.time().into_iter().for_each(|time| deadlines.note(time));
        let Some(probe) = probe else {
            return Ok(());
        };
        let answer = permitted(connection.ask(&probe.question(&info)).await)?;
        probe.receive(&info, answer.as_ref())
    }

    /// Locks are not to wait for a master that hangs.
    async fn check_masters(
        dial: &Dial,
        connection: &mut Connection,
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
    async fn info(&self, connection: &mut Connection) -> Result<Info, RedisError> {
        let report = permitted(connection.ask(&redis::cmd("INFO")).await)?;
        let info = report.map(|report| Info::of(&report)).unwrap_or_default();
        if !self.reads_settings {
            return Ok(info);
        }
        let mut command = redis::cmd("CONFIG");
        command.arg("GET").arg("*append*");
        let settings = permitted(connection.ask(&command).await)?;
        Ok(info.with_settings(settings.unwrap_or(Value::Nil)))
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
async fn run_script(connection: &mut Connection) -> RedisResult<()> {
    let script = Script::new("return 1");
    let no_keys: [&str; 0] = [];
    let by_hash = script.call(&no_keys);
    let by_text = script.with_text(&by_hash);
    let mut same = connection.clone();
    match tokio::join!(connection.ask(&by_text), same.ask(&by_hash)) {
        (Err(error), _) => Err(error),
        (_, Err(error)) if error.kind() != ServerErrorKind::NoScript.into() => Err(error),
        _ => Ok(()),
    }
}
