//! A bounded number of connections, the server that they lead to, and one request on any of them.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    runtime::{self, Handle},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
};

use super::{
    config::{Config, Server},
    error::{DUPLICATE, of_request},
    session::{self, Opened, Session},
};
use crate::{
    clock::{self, Instant},
    net::{
        mysql::{Answers, ROW_IS_LOCKED, code_of, is_busy, send},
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
/// How long a server has to itself, before the next one is tried beside it.
const HEAD_START: Duration = Duration::from_secs(1);

/// A transaction stays open if one of its statements fails. Then the server waits only 2 s for a frozen client. After a rollback in
/// the middle, the savepoint is gone, and so the rest is not committed.
const BEGIN: &str = "SET autocommit = 0, wait_timeout = 2; SAVEPOINT whole;";
const CHECK: &str = "RELEASE SAVEPOINT whole";
const RESET: &str = "SET autocommit = 1, wait_timeout = DEFAULT";

pub(super) struct Pool {
    pub(super) config: Config,
    state: Mutex<State>,
    process: Process,
}

#[derive(Default)]
struct State {
    /// The latest last.
    idle: Vec<Link>,
    /// Each runtime has its own limit, so the calls of one that stands still or ends hold up no other.
    limits: HashMap<runtime::Id, Weak<Semaphore>>,
    /// The index of the server to try first.
    server: usize,
    lacks_tls: bool,
    /// Whether any of its servers was a node of Galera.
    is_galera: bool,
    warned_of: Vec<String>,
}

struct Link {
    session: Session,
    server: usize,
    /// Only this runtime sees the events of its socket.
    runtime: runtime::Id,
    used_at: Instant,
}

/// A connection for one request.
struct Turn {
    link: Link,
    _permit: OwnedSemaphorePermit,
}

/// What the statements of a request are.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Work {
    /// Each commits by itself.
    Single,
    /// A transaction. If it waits for a row in vain, the server is blocked.
    Transaction,
    /// A transaction that locks rows which a guarded transaction may have.
    BehindGuards,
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
        Arc::new(Self { config, state: Mutex::default(), process: Process::this() })
    }

    pub(super) fn is_galera(&self) -> bool {
        self.state.lock().is_galera
    }

    /// Makes a connection unless there is one. A server gets twice the time of a call for that.
    pub(super) async fn get_ready(self: &Arc<Self>) -> Answer<()> {
        self.take_turn().await.map(|turn| self.keep(turn.link))
    }

    /// Sends statements that each commit by themselves. It has no time limit of its own.
    pub(super) async fn run(self: &Arc<Self>, sql: &str) -> Result<Answers, Failure> {
        self.request(self.take_turn().await?, &[sql], Work::Single).await
    }

    /// Sends statements as one transaction, and commits it. Each must end with a semicolon.
    pub(super) async fn commit(
        self: &Arc<Self>,
        sql: &str,
        work: Work,
    ) -> Result<Answers, Failure> {
        let (turn, changes) = (self.take_turn().await?, format!("{BEGIN} {sql} {CHECK}"));
        match self.is_galera() {
            // Only the answer to a lone COMMIT can be trusted there: see `send`.
            true => self.request(turn, &[&changes, "COMMIT", RESET], work).await,
            false => self.request(turn, &[&format!("{changes}; COMMIT; {RESET}")], work).await,
        }
    }

    /// Closes the idle connections, so that the next request checks its server again.
    pub(super) fn forget_connections(&self) {
        let idle = std::mem::take(&mut self.state.lock().idle);
        drop(idle);
    }

    /// Only a conflict leaves the connection in use. Any other failure, or no answer in time, has probably hit the other
    /// connections too. So the next request makes a new one.
    ///
    /// Each part takes one round trip. The answers are those of the first.
    async fn request(
        &self,
        mut turn: Turn,
        parts: &[&str],
        work: Work,
    ) -> Result<Answers, Failure> {
        let (server, connection) = (turn.link.server, &mut *turn.link.session);
        let failed = OnDrop::new(|| {
            self.pass_over(server);
            self.forget_connections();
        });
        let (mut answer, mut is_usable) = (Ok(None), true);
        for sql in parts {
            match send(connection, sql).await {
                Ok(answers) => answer = answer.map(|first: Option<_>| first.or(Some(answers))),
                // The commit was made.
                Err(_) if *sql == RESET => is_usable = false,
                Err(error) => {
                    let is_conflict = match code_of(&error) {
                        Some(code) if ROW_IS_LOCKED.contains(&code) => work == Work::BehindGuards,
                        code => is_busy(&error) || code == Some(DUPLICATE),
                    };
                    let undo = format!("ROLLBACK; {RESET}");
                    is_usable = is_conflict
                        && (work == Work::Single || send(connection, &undo).await.is_ok());
                    answer = Err(Failure { code: code_of(&error), error: of_request(&error) });
                    break;
                }
            }
        }
        failed.run_if(!is_usable);
        if is_usable {
            self.keep(turn.link);
        }
        answer.map(Option::unwrap_or_default)
    }

    async fn take_turn(self: &Arc<Self>) -> Answer<Turn> {
        if self.process.is_forked() {
            return Err(RequestError::invalid(
                "a forked child cannot use its parent's connections: open the store again",
            ));
        }
        let runtime = Handle::try_current().map_err(|error| error.to_string())?.id();
        let _permit = self.limit_of(runtime).acquire_owned().await.map_err(|_| ended())?;
        if let Some(link) = self.take_idle(runtime) {
            return Ok(Turn { link, _permit });
        }
        // On a slow link this task takes longer than one call, and then serves the next one.
        let (pool, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        spawn_confined(async move {
            let deliver = |link: Answer<Link>| {
                if let Err(Ok(turn)) = sender.send(link.map(|link| Turn { link, _permit })) {
                    pool.keep(turn.link);
                }
            };
            pool.open(runtime, deliver).await;
        });
        receiver.await.map_err(|_| ended())?
    }

    fn limit_of(&self, runtime: runtime::Id) -> Arc<Semaphore> {
        let limits = &mut self.state.lock().limits;
        limits.get(&runtime).and_then(Weak::upgrade).unwrap_or_else(|| {
            let limit = Arc::new(Semaphore::new(self.config.connections));
            limits.retain(|_, limit| limit.strong_count() > 0);
            limits.insert(runtime, Arc::downgrade(&limit));
            limit
        })
    }

    fn take_idle(&self, runtime: runtime::Id) -> Option<Link> {
        let idle = &mut self.state.lock().idle;
        idle.retain(|link| Instant::now().since(link.used_at) < IDLE_MAX);
        idle.iter().rposition(|link| link.runtime == runtime).map(|index| idle.remove(index))
    }

    /// A connection to a server that was passed over is closed.
    fn keep(&self, link: Link) {
        let State { idle, server, .. } = &mut *self.state.lock();
        idle.extend((link.server == *server).then(|| Link { used_at: Instant::now(), ..link }));
        // Those of runtimes that have ended must not pile up.
        if idle.len() > 2 * self.config.connections {
            idle.remove(0);
        }
    }

    /// Tries each server once, beginning with the last one that worked. The next one starts when one has failed, or is slow.
    async fn open(&self, runtime: runtime::Id, deliver: impl FnOnce(Answer<Link>)) {
        let (servers, limit) = (&self.config.servers, self.config.settings.call_limit * 2);
        let (first, lacks_tls) = {
            let state = self.state.lock();
            (state.server, state.lacks_tls)
        };
        let attempt = |(index, server)| async move {
            let silent = |_| {
                RequestError::new(Cause::Unreachable, format!("cannot connect within {limit:?}"))
            };
            let opening = session::open(&self.config, server, lacks_tls && index == first);
            (index, server, clock::within(limit, opening).await.map_err(silent).flatten())
        };
        let mut untried = servers.iter().enumerate().cycle().skip(first).take(servers.len());
        let (mut attempts, mut errors) = (FuturesUnordered::new(), Vec::new());
        deliver(loop {
            attempts.extend(untried.next().map(attempt));
            match clock::within(HEAD_START, attempts.next()).await {
                Ok(Some((server, _, Ok(opened)))) => {
                    self.note(server, &opened);
                    break Ok(Link {
                        session: opened.session,
                        server,
                        runtime,
                        used_at: Instant::now(),
                    });
                }
                Ok(Some((_, server, Err(error)))) => errors.push((server, error)),
                Ok(None) => {
                    self.state.lock().lacks_tls = false;
                    break Err(summary(errors));
                }
                Err(_) => {}
            }
        });
        // A server blocks a host that breaks off too many logins.
        while attempts.next().await.is_some() {}
    }

    /// A node of Galera may take a login and not serve, so the next one comes first. Elsewhere a failover makes the old primary read-only.
    fn pass_over(&self, server: usize) {
        let (mut state, next) = (self.state.lock(), (server + 1) % self.config.servers.len());
        if state.is_galera && state.server == server && next != server {
            (state.server, state.lacks_tls) = (next, false);
        }
    }

    fn note(&self, server: usize, opened: &Opened) {
        let mut state = self.state.lock();
        (state.server, state.lacks_tls) = (server, opened.lacks_tls);
        state.is_galera |= opened.is_galera;
        let new = Vec::from_iter(
            opened.warnings.iter().filter(|it| !state.warned_of.contains(it)).cloned(),
        );
        state.warned_of.extend(new.clone());
        drop(state);
        for warning in new {
            tell!(warn, store = self.config.settings.url, "{warning}");
        }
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
