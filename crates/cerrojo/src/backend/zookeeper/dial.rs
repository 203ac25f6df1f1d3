//! Opening sessions, each with a connection of its own.

use std::{
    io::{
        self,
        ErrorKind::{BrokenPipe, ConnectionReset},
        Read,
    },
    net::{TcpStream, ToSocketAddrs},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinSet;
use zookeeper_client::{Client, Connector, Error as Driver};

use super::{
    config::Config,
    connection::{Connection, until_ended},
    error::{CallError, ZkError},
};
use crate::{
    clock::{self, Instant},
    net::url::Login,
    runtime::{
        backoff::{Backoff, Pauses},
        process::Process,
    },
    sessions::{INSIST_FOR, SessionEnd, SessionRuntime},
    spi::CALL_LIMIT,
};

/// The least time that a server gets to answer before its session moves to another one, if the session's timeout allows
/// it.
const SILENCE: Duration = Duration::from_millis(650);
/// No shorter session is asked for: a server that pauses for a moment would be taken for one that has gone.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The delay before one more parallel connection attempt, and the most attempts at a time.
const ANOTHER: (Duration, usize) = (Duration::from_millis(300), 4);
/// The pauses between attempts to open the first session while the servers have no free connection. The attempts end
/// after [`INSIST_FOR`] (3 s).
const FIRST_PAUSES: Pauses = Pauses::millis(10, 200);

/// The process that has started the driver's threads. They are global (`async-io`), and a forked child cannot start them again.
static DRIVER_RUNS_IN: OnceLock<Process> = OnceLock::new();

/// Opens sessions on the store's runtime.
#[derive(Debug)]
pub(super) struct Dial {
    pub(super) runtime: SessionRuntime,
    to: Arc<Servers>,
}

#[derive(Debug)]
struct Servers {
    addresses: String,
    login: Option<Login>,
    /// The servers want a login before anything else (`enforce.auth.enabled`).
    is_login_first: AtomicBool,
    #[cfg(feature = "zookeeper-tls")]
    tls: Option<zookeeper_client::TlsOptions>,
    call_limit: Duration,
}

fn hangs_up(address: &str) -> io::Result<bool> {
    let Some(address) = address.to_socket_addrs()?.next() else { return Ok(false) };
    let listen = |mut stream: TcpStream| {
        stream.set_read_timeout(Some(SILENCE))?;
        stream.read(&mut [0])
    };
    // A server that is near may hang up before `connect` has returned.
    match TcpStream::connect_timeout(&address, SILENCE).and_then(listen) {
        Err(error) => Ok(matches!(error.kind(), ConnectionReset | BrokenPipe)),
        Ok(said) => Ok(said == 0),
    }
}

impl Dial {
    pub(super) fn new(config: &Config) -> Result<Self, ZkError> {
        #[cfg(not(feature = "zookeeper-tls"))]
        if config.tls.is_some() {
            let why = "zookeepers: needs the crate feature `zookeeper-tls`, which this build does not have";
            return Err(CallError::Config(why.to_owned()).into());
        }
        let to = Arc::new(Servers {
            addresses: config.servers.clone(),
            login: config.login.clone(),
            is_login_first: AtomicBool::new(false),
            #[cfg(feature = "zookeeper-tls")]
            tls: match &config.tls {
                Some(tls) => Some(super::tls::options(tls, &config.servers)?),
                None => None,
            },
            call_limit: config.call_limit,
        });
        if DRIVER_RUNS_IN.get_or_init(Process::this).is_forked() {
            return Err(ZkError::Forked);
        }
        Ok(Self { runtime: SessionRuntime::start().map_err(CallError::SessionRuntime)?, to })
    }

    /// Opens the first session of a store. Waiters on this machine take the last free connection for moments, and a process that
    /// only renews or releases must not fail for that.
    pub(super) async fn open_first(&self, timeout: Duration) -> Result<Connection, ZkError> {
        let (end, mut backoff) = (Instant::now() + INSIST_FOR, Backoff::default());
        let mut may_be_full = true;
        loop {
            match self.open(timeout, SessionEnd::Closed).await {
                Err(ZkError::TooMany) if Instant::now() < end => may_be_full = true,
                // A connection may have become free just before the probe.
                Err(ZkError::Dial(Driver::NoHosts)) if may_be_full => may_be_full = false,
                opened => return opened,
            }
            clock::sleep(backoff.next(FIRST_PAUSES)).await;
        }
    }

    /// Opens a session. The servers may grant another timeout.
    pub(super) async fn open(
        &self,
        timeout: Duration,
        end: SessionEnd,
    ) -> Result<Connection, ZkError> {
        let to = Arc::clone(&self.to);
        // If the caller has gone, the session is closed as soon as it is open.
        let opened = self.runtime.run(async move { to.open(timeout.max(TIMEOUT_MIN), end).await });
        let connection = opened.await.map_err(CallError::SessionRuntime)??;
        // Keeps the runtime alive until the driver has closed the session.
        self.runtime.spawn(until_ended(connection.states()));
        Ok(connection)
    }
}

impl Servers {
    async fn open(
        self: Arc<Self>,
        timeout: Duration,
        end: SessionEnd,
    ) -> Result<Connection, ZkError> {
        let limit = self.limit();
        let client = clock::within(limit, Box::pin(self.first_client(timeout, end))).await;
        match client.map_err(|clock::Elapsed| ZkError::DialTooSlow(limit))? {
            Ok(client) => Ok(Connection::new(client, self.call_limit)),
            Err(Driver::NoHosts) if self.is_refused().await => Err(ZkError::TooMany),
            Err(error) => Err(ZkError::Dial(error)),
        }
    }

    /// Whether a server accepts connections and closes them at once. The driver does not report that.
    async fn is_refused(&self) -> bool {
        let addresses = self.addresses.clone();
        let ask = move || addresses.split(',').any(|address| hangs_up(address).unwrap_or(false));
        tokio::task::spawn_blocking(ask).await.unwrap_or(false)
    }

    /// The driver tries the servers in turn, from a random one. Parallel attempts get past a stalled server.
    async fn first_client(
        self: &Arc<Self>,
        timeout: Duration,
        end: SessionEnd,
    ) -> Result<Client, Driver> {
        let mut tries = JoinSet::new();
        let begin = |tries: &mut JoinSet<_>| {
            let to = Arc::clone(self);
            tries.spawn(async move {
                let client = clock::within(to.limit(), to.client(timeout, end));
                client.await.unwrap_or(Err(Driver::Timeout))
            });
        };
        begin(&mut tries);
        loop {
            let is_more = self.has_several() && tries.len() < ANOTHER.1;
            tokio::select! {
                Some(done) = tries.join_next() => {
                    let done = done.unwrap_or_else(|error| Err(Driver::UnexpectedError(error.to_string())));
                    if done.is_ok() || tries.is_empty() {
                        // The others close what they open.
                        tries.detach_all();
                        return done;
                    }
                }
                () = clock::sleep(ANOTHER.0), if is_more => begin(&mut tries),
            }
        }
    }

    fn has_several(&self) -> bool {
        self.addresses.contains(',')
    }

    /// Connects and logs in. Some servers need the login first. Others get it after the session is open: with TLS they
    /// may answer out of order, which breaks the driver.
    async fn client(&self, timeout: Duration, end: SessionEnd) -> Result<Client, Driver> {
        let is_first = self.is_login_first.load(Ordering::Acquire);
        let client = match self.any_server(timeout, end, is_first).await {
            Err(Driver::AuthFailed) if !is_first && self.login.is_some() => {
                let client = self.any_server(timeout, end, true).await?;
                self.is_login_first.store(true, Ordering::Release);
                return Ok(client);
            }
            client => client?,
        };
        if let Some(login) = self.login.as_ref().filter(|_| !is_first) {
            // The driver has already sent the login, and its answer would not reveal a wrong password.
            drop(client.auth("digest", &digest(login)));
        }
        Ok(client)
    }

    fn limit(&self) -> Duration {
        self.call_limit.max(CALL_LIMIT)
    }

    /// Each server is tried once, and again if one may have been too slow; where all refuse us at once, that is the answer.
    async fn any_server(
        &self,
        timeout: Duration,
        end: SessionEnd,
        is_login_first: bool,
    ) -> Result<Client, Driver> {
        loop {
            let slow_after = Instant::now() + self.silence(timeout);
            let connector = self.connector(timeout, end);
            let connector = match &self.login {
                Some(login) if is_login_first => connector.with_auth("digest", &digest(login)),
                _ => connector,
            };
            match self.connect(connector).await {
                Err(Driver::NoHosts) if Instant::now() >= slow_after => {}
                answer => return answer,
            }
        }
    }

    fn connector(&self, timeout: Duration, end: SessionEnd) -> Connector {
        let connector = Client::connector()
            .with_session_timeout(timeout)
            .with_connection_timeout(self.silence(timeout))
            .with_fail_eagerly();
        match end {
            SessionEnd::Closed => connector,
            SessionEnd::Ttl => connector.with_detached(),
        }
    }

    /// How long a server may be silent before the session moves to another one. The driver sends at least two
    /// heartbeats in that time, so the leader's last heartbeat is never much older than the last answered one.
    fn silence(&self, timeout: Duration) -> Duration {
        (timeout / 6).min(self.limit() / 3).max(SILENCE.min(timeout * 2 / 5))
    }

    #[cfg(feature = "zookeeper-tls")]
    async fn connect(&self, connector: Connector) -> Result<Client, Driver> {
        match &self.tls {
            Some(tls) => connector.with_tls(tls.clone()).secure_connect(&self.addresses).await,
            None => connector.connect(&self.addresses).await,
        }
    }

    #[cfg(not(feature = "zookeeper-tls"))]
    async fn connect(&self, connector: Connector) -> Result<Client, Driver> {
        connector.connect(&self.addresses).await
    }
}

/// A login as ZooKeeper's scheme `digest` takes it.
fn digest(Login { user, password }: &Login) -> Vec<u8> {
    format!("{}:{password}", user.as_deref().unwrap_or_default()).into_bytes()
}
