//! A bounded number of connections, and one request on any of them.

use std::{sync::Arc, time::Duration};

use mysql_async::from_row_opt;
use tokio::{
    runtime::{self, Handle},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
};

use super::{
    config::{Config, Server},
    error::{DUPLICATE, of_request},
    session::{self, Session},
};
use crate::{
    clock::{self, Instant},
    net::{
        mysql::{Answers, code_of, is_busy, send},
        request::{Answer, Cause, RequestError},
    },
    runtime::{
        mutex::Mutex,
        on_drop::OnDrop,
        process::{Process, spawn_confined},
    },
};

/// A connection that has been idle for longer is not used again: a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// A transaction is one request, but stays open if one of its statements fails. Then the server waits only 2 s for a frozen client.
/// After a rollback in the middle, the savepoint is gone, and so the rest is not committed.
const BEGIN: &str = "SET autocommit = 0, wait_timeout = 2; SAVEPOINT whole;";
const COMMIT: &str = "RELEASE SAVEPOINT whole; COMMIT; SET autocommit = 1, wait_timeout = DEFAULT;";
const ROLLBACK: &str = "ROLLBACK; SET autocommit = 1, wait_timeout = DEFAULT";

pub(super) struct Pool {
    pub(super) config: Config,
    turns: Arc<Semaphore>,
    state: Mutex<State>,
    process: Process,
}

#[derive(Default)]
struct State {
    /// The latest last.
    idle: Vec<Idle>,
    /// The index of the server to try first.
    server: usize,
    lacks_tls: bool,
    /// Whether any of its servers was a node of Galera.
    is_galera: bool,
    warned_of: Vec<String>,
}

struct Idle {
    session: Session,
    /// Only this runtime sees the events of its socket.
    runtime: runtime::Id,
    since: Instant,
}

/// A connection for one request.
struct Turn<'a> {
    pool: &'a Pool,
    session: Session,
    runtime: runtime::Id,
    _permit: OwnedSemaphorePermit,
}

/// Why a request has failed, with the server's code if it has sent one.
pub(super) struct Failure {
    pub(super) code: Option<u16>,
    pub(super) error: RequestError,
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        Self { code: None, error }
    }
}

impl From<Failure> for RequestError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

impl Pool {
    pub(super) fn new(config: Config) -> Arc<Self> {
        let turns = Semaphore::new(config.connections).into();
        Arc::new(Self { config, turns, state: Mutex::default(), process: Process::this() })
    }

    /// Sends statements that each commit by themselves. It has no time limit of its own.
    pub(super) async fn run(self: &Arc<Self>, sql: &str) -> Result<Answers, Failure> {
        self.take_turn().await?.request(sql, None).await
    }

    /// Sends statements as one transaction, with its commit. Each must end with a semicolon. Returns whether it has changed a row.
    ///
    /// On Galera a success does not tell that: see [`send`]. There, `check` follows the commit, and has to count one row.
    pub(super) async fn run_together(
        self: &Arc<Self>,
        sql: &str,
        check: &str,
    ) -> Result<bool, Failure> {
        let turn = self.take_turn().await?;
        if !self.state.lock().is_galera {
            return Ok(turn
                .request(&format!("{BEGIN} {sql} {COMMIT}"), Some(ROLLBACK))
                .await?
                .changed_rows
                > 0);
        }
        let unknown = |why: String| RequestError::new(Cause::Overloaded, why).into();
        match turn.request(&format!("{BEGIN} {sql} {COMMIT} {check}"), Some(ROLLBACK)).await {
            Ok(answers) if answers.changed_rows == 0 => Ok(false),
            Ok(mut answers) => match answers.rows.pop().map(from_row_opt::<u64>) {
                Some(Ok(1)) => Ok(true),
                _ => Err(unknown("the write was replaced at once, or rolled back".to_owned())),
            },
            // The node may have lost its quorum only after the commit.
            Err(failure) if failure.error.cause == Cause::Unreachable => {
                Err(unknown(failure.error.to_string()))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Closes the idle connections, so that the next request looks for a server again.
    pub(super) fn forget_connections(&self) {
        let idle = std::mem::take(&mut self.state.lock().idle);
        drop(idle);
    }

    async fn take_turn(self: &Arc<Self>) -> Answer<Turn<'_>> {
        let runtime = Handle::try_current().map_err(|error| error.to_string())?.id();
        let permit = Arc::clone(&self.turns).acquire_owned().await.map_err(|_| ended())?;
        let (session, _permit) = match self.take_idle(runtime) {
            Some(session) => (session, permit),
            None => self.connect(runtime, permit).await?,
        };
        Ok(Turn { pool: self, session, runtime, _permit })
    }

    /// If this runtime has no connection, it makes room for one.
    fn take_idle(&self, runtime: runtime::Id) -> Option<Session> {
        let idle = &mut self.state.lock().idle;
        idle.retain(|it| Instant::now().since(it.since) < IDLE_MAX);
        let own = idle.iter().rposition(|it| it.runtime == runtime);
        if own.is_none() && idle.len() > self.turns.available_permits() {
            idle.remove(0);
        }
        own.map(|index| idle.remove(index).session)
    }

    fn keep(&self, session: Session, runtime: runtime::Id) {
        self.state.lock().idle.push(Idle { session, runtime, since: Instant::now() });
    }

    /// Connects in a task. On a slow link that takes longer than one call, and then serves the next one.
    async fn connect(
        self: &Arc<Self>,
        runtime: runtime::Id,
        permit: OwnedSemaphorePermit,
    ) -> Answer<(Session, OwnedSemaphorePermit)> {
        let (pool, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        spawn_confined(async move {
            let opened = pool.open().await.map(|session| (session, permit));
            if let Err(Ok((session, _permit))) = sender.send(opened) {
                pool.keep(session, runtime);
            }
        });
        receiver.await.map_err(|_| ended())?
    }

    /// Tries each server once, beginning with the last one that worked.
    async fn open(&self) -> Answer<Session> {
        let Config { servers, settings, .. } = &self.config;
        let limit =
            if servers.len() == 1 { settings.call_limit * 2 } else { settings.call_limit * 3 / 4 };
        let (first, mut errors) = (self.state.lock().server, Vec::new());
        for (index, server) in servers.iter().enumerate().cycle().skip(first).take(servers.len()) {
            let lacks_tls = self.state.lock().lacks_tls;
            let silent = |_| {
                RequestError::new(Cause::Unreachable, format!("cannot connect within {limit:?}"))
            };
            let opened = clock::within(limit, session::open(&self.config, server, lacks_tls)).await;
            match opened.map_err(silent).flatten() {
                Ok(opened) => {
                    self.state.lock().is_galera |= opened.is_galera;
                    self.note(index, opened.lacks_tls, opened.warnings);
                    return Ok(opened.session);
                }
                Err(error) => {
                    self.note((index + 1) % servers.len(), false, Vec::new());
                    errors.push((server, error));
                }
            }
        }
        Err(summary(errors))
    }

    fn note(&self, server: usize, lacks_tls: bool, mut warnings: Vec<String>) {
        let mut state = self.state.lock();
        (state.server, state.lacks_tls) = (server, lacks_tls);
        warnings.retain(|warning| !state.warned_of.contains(warning));
        state.warned_of.extend(warnings.clone());
        drop(state);
        for warning in warnings {
            tell!(warn, store = self.config.settings.url, "{warning}");
        }
    }
}

impl Turn<'_> {
    /// `undo` follows a conflict. After any other error the connection is closed.
    async fn request(mut self, sql: &str, undo: Option<&str>) -> Result<Answers, Failure> {
        // What has ended or silenced this connection has probably hit the others too.
        let failed = OnDrop::new(|| self.pool.forget_connections());
        let answer = send(&mut *self.session, sql).await;
        let is_usable = match (&answer, undo) {
            (Err(error), _) if !is_busy(error) && code_of(error) != Some(DUPLICATE) => false,
            (Err(_), Some(undo)) => send(&mut *self.session, undo).await.is_ok(),
            _ => true,
        };
        failed.run_if(!is_usable);
        if is_usable {
            self.pool.keep(self.session, self.runtime);
        }
        answer.map_err(|error| Failure { code: code_of(&error), error: of_request(&error) })
    }
}

/// The failure may pass if that of one server may.
fn summary(mut errors: Vec<(&Server, RequestError)>) -> RequestError {
    if errors.len() == 1 {
        return errors.remove(0).1;
    }
    let may_pass = errors.iter().any(|(_, error)| error.cause == Cause::Unreachable);
    let texts = errors.iter().map(|(server, error)| match server {
        Server::Tcp(address) => format!("{address}: {error}"),
        Server::Socket(_) => error.to_string(),
    });
    let cause = if may_pass { Cause::Unreachable } else { Cause::Invalid };
    RequestError::new(cause, Vec::from_iter(texts).join("; "))
}

fn ended() -> RequestError {
    RequestError::new(Cause::Unreachable, "the runtime is shutting down")
}

impl Drop for Pool {
    fn drop(&mut self) {
        // A forked child shares the sockets, and must not close its parent's sessions.
        if self.process.is_forked() {
            std::mem::forget(std::mem::take(&mut self.state));
        }
    }
}
