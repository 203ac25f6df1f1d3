//! A PostgreSQL primary with a synchronous standby, behind one address. When the primary is killed, the standby takes over.

use std::{
    io, mem,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo_testbed::{PostgresServer, Proxy};

use super::{
    control::{self, Ability, Servers, Way, unable},
    kind::Kind,
    postgres,
};
use crate::{blocking, interrupt};

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct PostgresPair {
    address: Proxy,
    password: String,
    pair: Mutex<Pair>,
}

#[derive(Debug)]
struct Pair {
    primary: PostgresServer,
    standby: PostgresServer,
}

impl PostgresPair {
    pub(crate) fn start() -> io::Result<Self> {
        Kind::Postgres.prepare()?;
        let primary = PostgresServer::builder().fast().start()?;
        let (address, password) = (Proxy::start(primary.port())?, primary.password().to_owned());
        let pair = Pair { standby: standby_of(&primary)?, primary };
        let store = Self { address, password, pair: Mutex::new(pair) };
        blocking::init(&store.url(&store.ports())).map(|()| store)
    }

    fn pair(&self) -> MutexGuard<'_, Pair> {
        self.pair.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn standby_of(primary: &PostgresServer) -> io::Result<PostgresServer> {
    let standby = PostgresServer::builder().fast().option("wal_retrieve_retry_interval", "100ms");
    let standby = standby.standby_of(primary).start()?;
    primary.superuser_sql("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
    primary.superuser_sql("SELECT pg_reload_conf()")?;
    await_standby(primary).map(|()| standby)
}

fn await_standby(primary: &PostgresServer) -> io::Result<()> {
    let look = || primary.superuser_sql("SELECT sync_state FROM pg_stat_replication");
    interrupt::await_that("a synchronous standby", LIMIT, || Ok((look()? == "sync").then_some(())))
}

impl Servers for PostgresPair {
    fn names(&self) -> Vec<String> {
        vec!["primary".to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.address.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        postgres::url(&self.password, ports)
    }

    fn can(&self, _: Ability) -> bool {
        false
    }

    fn await_ready(&self) -> io::Result<()> {
        await_standby(&self.pair().primary)
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, _: usize) -> io::Result<()> {
        self.pair().primary.freeze()
    }

    fn thaw(&self, _: usize) -> io::Result<()> {
        self.pair().primary.thaw()
    }

    fn kill(&self, _: usize) -> io::Result<()> {
        self.pair().primary.kill()
    }

    fn restart(&self, _: usize) -> io::Result<()> {
        let pair = &mut *self.pair();
        if pair.primary.is_running() {
            return pair.primary.restart();
        }
        pair.standby.promote()?;
        let next = standby_of(&pair.standby)?;
        self.address.lead_to(pair.standby.port())?;
        pair.primary = mem::replace(&mut pair.standby, next);
        Ok(())
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(unable(Ability::Clock))
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), [self.pair().primary.log()])
    }
}
