//! Servers for one test.

use std::{env, fs, io, path::Path};

use cerrojo::{FencedLocker, Result};
use cerrojo_testbed::{Certificates, Proxy};
use cerrojo_tests::{connected, lock_server::LockServer};

pub(crate) const BEARER: &str = "test";
/// The hashes of [`BEARER`], and of `foo`.
pub(crate) const HASHES: [&str; 2] = [
    "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
    "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae",
];

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_cerrojo");

/// `cargo xtask long variants-others` names an optimised program.
pub(crate) fn server(arguments: &[&str]) -> io::Result<LockServer> {
    let program = env::var_os("CERROJO_TEST_SERVER").unwrap_or_else(|| PROGRAM.into());
    LockServer::start(Path::new(&program), arguments)
}

/// Another server on the same store.
pub(crate) fn beside(first: &LockServer) -> io::Result<LockServer> {
    server(&["--store", first.store().unwrap_or_default()])
}

pub(crate) fn port(server: &LockServer) -> io::Result<u16> {
    let port = server.address().rsplit(':').next().unwrap_or_default();
    port.parse().map_err(io::Error::other)
}

pub(crate) fn proxy(server: &LockServer) -> io::Result<Proxy> {
    Proxy::start(port(server)?)
}

/// Lists one client with all rights.
pub(crate) fn write_clients(path: &Path, hash: &str) -> io::Result<()> {
    let rights = r#"rights = ["acquire", "look", "break"]"#;
    fs::write(
        path,
        format!("[[client]]\nname = 'app'\nsha256 = '{hash}'\nprefixes = ['']\n{rights}"),
    )
}

/// A server with TLS that knows [`BEARER`]. Its list of clients is beside the certificates.
pub(crate) fn guarded(certificates: &Certificates) -> io::Result<LockServer> {
    let clients = certificates.server().with_file_name("clients.toml");
    write_clients(&clients, HASHES[0])?;
    let [cert, key, clients] = [certificates.server(), certificates.server_key(), clients]
        .map(|path| path.display().to_string());
    server(&["--tls-cert", &cert, "--tls-key", &key, "--tokens", &clients])
}

pub(crate) async fn locker(url: &str) -> Result<FencedLocker> {
    connected(|| FencedLocker::connect(url)).await
}
