//! One server of MariaDB or MySQL. Its clients use an account that has only the rights of `store init --grant`.

use std::{
    io,
    path::Path,
    slice,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::{Backup, MySqlServer};

use super::control::{self, Ability, Latest, Servers, Way, hosts, member, unable};
use crate::{blocking::block_on, interrupt};

const ACCOUNT: &str = "lab";
const PASSWORD: &str = "lab-secret";

#[derive(Debug)]
pub(crate) struct MySql {
    server: MySqlServer,
    copy: Latest<Backup>,
    clock: Mutex<Clock>,
}

#[derive(Debug)]
struct Clock {
    /// How far it is ahead now; zero if it is right or behind.
    lead: Duration,
    /// When the right time passes the latest time that it has shown before it was last set.
    caught_up_at: Instant,
}

impl MySql {
    pub(super) fn start() -> io::Result<Self> {
        let server = MySqlServer::builder().clock_skew().start()?;
        let clock = Mutex::new(Clock { lead: Duration::ZERO, caught_up_at: Instant::now() });
        Self::init(&server).map(|()| Self { server, copy: Latest::none(), clock })
    }

    /// Makes the store, and the account of its clients.
    pub(crate) fn init(server: &MySqlServer) -> io::Result<()> {
        server.sql(&format!("CREATE USER {ACCOUNT} IDENTIFIED BY '{PASSWORD}'"))?;
        let url = server.url() + "?call_limit_ms=60000";
        block_on(cerrojo::init_store(&url, &[ACCOUNT])).map(drop)
    }

    /// The URL of that account, for the servers at these ports.
    pub(crate) fn url_at(ports: &[u16]) -> String {
        format!("mysql://{ACCOUNT}:{PASSWORD}@{}/app", hosts(ports))
    }

    fn node(&self, server: usize) -> io::Result<&MySqlServer> {
        member(slice::from_ref(&self.server), server)
    }

    fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Servers for MySql {
    fn names(&self) -> Vec<String> {
        vec![if self.server.is_mariadb() { "mariadb" } else { "mysql" }.to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.server.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        Self::url_at(ports)
    }

    fn can(&self, ability: Ability) -> bool {
        matches!(ability, Ability::Clock | Ability::Restore)
    }

    fn await_ready(&self) -> io::Result<()> {
        self.server.sql("DO 0").map(drop)
    }

    fn tally(&self) -> Option<String> {
        Some(format!("the server's version is {}", self.server.sql("SELECT VERSION()").ok()?))
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        self.node(server)?.freeze()
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        self.node(server)?.thaw()
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        self.node(server)?.kill()
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        self.node(server)?.restart()
    }

    fn set_clock(&self, server: usize, ahead_ns: i64) -> io::Result<()> {
        self.node(server)?.set_clock_nanos(ahead_ns)?;
        let mut clock = self.clock();
        clock.caught_up_at = clock.caught_up_at.max(Instant::now() + clock.lead);
        clock.lead = Duration::from_nanos(ahead_ns.try_into().unwrap_or_default());
        Ok(())
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| self.server.backup())
    }

    /// Tokens come from the server's clock. They rise over a restore only if that clock has passed every time that it has shown.
    fn restore(&self, _: Duration) -> io::Result<()> {
        let end = self.clock().caught_up_at;
        self.copy.restore(|copy| self.server.restore(copy))?;
        interrupt::sleep(end.remaining())
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), [self.server.log()])
    }
}
