//! For cases with PostgreSQL servers of their own.

use std::io;

use cerrojo_testbed::PostgresServer;

use crate::blocking::block_on;

/// The URL of `server`'s database at these ports.
pub(crate) fn postgres_url(server: &PostgresServer, ports: &[u16]) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("postgres://postgres:{}@{}/app?sslmode=disable", server.password(), hosts.join(","))
}

pub(crate) fn init_store(server: &PostgresServer) -> io::Result<()> {
    let url = postgres_url(server, &[server.port()]) + "&call_limit_ms=60000";
    block_on(cerrojo::init_store(&url, &[])).map(drop)
}
