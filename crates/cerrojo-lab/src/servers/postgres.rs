//! One PostgreSQL server.

use std::{io, path::Path, slice, time::Duration};

use cerrojo_testbed::{PostgresBackup, PostgresServer};

use super::control::{self, Ability, Latest, Servers, Way, hosts, member, unable};
use crate::blocking;

#[derive(Debug)]
pub(super) struct Postgres {
    server: PostgresServer,
    copy: Latest<PostgresBackup>,
}

impl Postgres {
    pub(super) fn start() -> io::Result<Self> {
        let server = PostgresServer::builder().fast().clock_skew();
        // Each backup copies the WAL. This keeps it small.
        let server = server.option("wal_recycle", "off").option("wal_init_zero", "off");
        let store = Self { server: server.start()?, copy: Latest::none() };
        blocking::init(&store.url(&store.ports()))?;
        Ok(store)
    }

    fn node(&self, server: usize) -> io::Result<&PostgresServer> {
        member(slice::from_ref(&self.server), server)
    }
}

pub(super) fn url(password: &str, ports: &[u16]) -> String {
    format!("postgres://postgres:{password}@{}/app?sslmode=disable", hosts(ports))
}

impl Servers for Postgres {
    fn names(&self) -> Vec<String> {
        vec!["postgres".to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.server.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        url(self.server.password(), ports)
    }

    fn can(&self, ability: Ability) -> bool {
        matches!(ability, Ability::Clock | Ability::Restore)
    }

    fn await_ready(&self) -> io::Result<()> {
        self.server.superuser_sql("SELECT").map(drop)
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
        self.node(server)?.set_clock_nanos(ahead_ns)
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| self.server.back_up())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        // A point-in-time restore needs no further step: it starts a new timeline.
        self.copy.restore(|copy| self.server.restore(copy))
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), [self.server.log()])
    }
}
