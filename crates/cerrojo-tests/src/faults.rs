//! Faults of a server or of the network, and the behaviour that every store must show then. The tests in the modules
//! run on each store that keeps leases by TTL. Its program implements [`FaultSite`].

pub mod hang;
pub mod outage;
pub mod overtaken;
pub mod redis;
mod site;

use std::{
    error::Error,
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    time::Duration,
};

use cerrojo::{ErrorKind, Guard, Instant, Locker, Token, clock, spi::Backend};
use cerrojo_testbed::{Direction, Proxy};

pub use self::site::{Breakable, FaultSite, OneServer};
use crate::{checks::is_lost, test::Outcome, time::millis};

/// The limit of a call in tests of servers that hang.
pub const LIMIT: Duration = Duration::from_millis(700);
/// The time for a call and its clean-up, each with a new connection. It is shorter than the keeper's own time limit.
const IN_TIME: Duration = Duration::from_millis(4_500);
/// A password that must never be shown.
pub const SECRET: &str = "hunter2hunter2";

/// Holds back all bytes until the proxy is healed.
pub fn hold(proxy: &Proxy) -> io::Result<()> {
    proxy.hold(Direction::ToServer)?;
    proxy.hold(Direction::ToClient)
}

/// Ends all connections, and lets nobody in until it accepts again.
pub fn refuse(proxy: &Proxy) -> io::Result<()> {
    proxy.refuse()?;
    proxy.reset()
}

/// Checks that `call` fails as `Unavailable` or `Indeterminate`, after `wait` and within the time of one more call.
pub async fn fails_in_time<T>(
    what: &str,
    wait: Duration,
    call: impl IntoFuture<Output = cerrojo::Result<T>>,
) -> Outcome<ErrorKind> {
    let start = Instant::now();
    let answer = clock::within(wait + IN_TIME, call.into_future()).await;
    let answer = answer.map_err(|_| format!("{what}: still asking after {:?}", wait + IN_TIME))?;
    let error = answer.err().ok_or_else(|| format!("{what} worked"))?;
    assert!(Instant::now().since(start) >= wait, "{what} gave up early: {error}");
    match error.kind() {
        kind @ (ErrorKind::Unavailable | ErrorKind::Indeterminate) => Ok(kind),
        kind => Err(format!("{what}: {kind:?}: {error}").into()),
    }
}

/// How many faults [`break_briefly`] knows.
pub const FAULTS: u64 = 5;

/// Causes the fault with this number, and heals it. The last fault lasts until the client has given up its connections.
pub async fn break_briefly<B: Backend>(proxy: &Proxy, locks: &Locker<B>, fault: u64) -> Outcome {
    match fault {
        0 => proxy.cut()?,
        1 => proxy.reset()?,
        2 => {
            proxy.refuse()?;
            proxy.cut()?;
        }
        3 => proxy.cut_after(Direction::ToClient, 100)?,
        _ => {
            proxy.hold(Direction::ToClient)?;
            together(locks, "hung").await;
        }
    }
    clock::sleep(millis(20)).await;
    Ok(proxy.heal()?)
}

/// Lets sixteen tasks each acquire and release a name. Errors are expected and ignored.
pub async fn together<B: Backend>(locks: &Locker<B>, cycle: &str) {
    let cycles = (0..16).map(|task| {
        let (locks, name) = (locks.clone(), format!("{cycle}-{task}"));
        tokio::spawn(async move {
            if let Ok(guard) = locks.acquire(name.as_str()).wait(millis(2_000)).await {
                drop(guard.release().await);
            }
        })
    });
    for cycle in cycles.collect::<Vec<_>>() {
        cycle.await.unwrap();
    }
}

/// A route that can silence the open connections, while new ones work.
pub struct SilentRoute<'a> {
    front: &'a Proxy,
    silent: Proxy,
    server_port: u16,
}

impl<'a> SilentRoute<'a> {
    pub fn start(front: &'a Proxy, server_port: u16) -> io::Result<Self> {
        let silent = Proxy::start(server_port)?;
        front.lead_to(silent.port())?;
        Ok(Self { front, silent, server_port })
    }

    pub fn go_silent(&self) -> io::Result<()> {
        hold(&self.silent)?;
        self.front.lead_to(self.server_port)
    }
}

/// Checks that a guard without renewals reports its loss when its validity ends. Returns that instant.
pub async fn lost_on_time<T: Token>(guard: &Guard<T>) -> Outcome<Instant> {
    let mut until = guard.valid_until().ok_or("lost at once")?;
    while let Some(later) = guard.signal().valid_until_changes(Some(until)).await {
        until = later;
    }
    is_lost(guard).await?;
    let late = Instant::now().since(until);
    assert!(late < millis(1_000), "{late:?} after the end of validity");
    Ok(until)
}

/// Starts a server that replies `answer` to any request, and returns its address.
pub fn serve(answer: &'static [u8]) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for connection in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || drop(serve_one(connection, answer)));
        }
    });
    Ok(address)
}

/// Reads until the client closes. Unread bytes would reset the connection, and lose the answer.
fn serve_one(mut connection: TcpStream, answer: &[u8]) -> io::Result<()> {
    connection.read(&mut [0; 1_024]).map(drop)?;
    connection.write_all(answer)?;
    connection.shutdown(Shutdown::Write)?;
    io::copy(&mut connection, &mut io::sink()).map(drop)
}

/// Checks that neither the error nor its sources show [`SECRET`].
pub fn never_shown(error: &cerrojo::Error) {
    let mut next: Option<&dyn Error> = Some(error);
    while let Some(error) = next {
        assert!(!format!("{error} {error:?}").contains(SECRET), "a password is shown");
        next = error.source();
    }
}
