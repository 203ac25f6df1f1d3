//! One PostgreSQL server.

use std::{io, path::Path, slice, time::Duration};

use cerrojo_testbed::PostgresServer;

use super::{
    client,
    control::{Ability, Servers, Way},
    members::{hosts, member},
};

#[derive(Debug)]
pub(super) struct Postgres {
    server: PostgresServer,
}

impl Postgres {
    pub(super) fn start() -> io::Result<Self> {
        let store = Self { server: PostgresServer::builder().fast().clock_skew().start()? };
        client::init(&store.url(&store.ports()))?;
        Ok(store)
    }

    fn node(&self, server: usize) -> io::Result<&PostgresServer> {
        member(slice::from_ref(&self.server), server)
    }
}

impl Servers for Postgres {
    fn names(&self) -> Vec<String> {
        vec!["postgres".to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.server.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        format!(
            "postgres://postgres:{}@{}/app?sslmode=disable",
            self.server.password(),
            hosts(ports)
        )
    }

    fn can(&self, ability: Ability) -> bool {
        ability == Ability::Clock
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
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rejoin(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn keep_logs(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
