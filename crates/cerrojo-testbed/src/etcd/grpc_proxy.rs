//! etcd's own proxy in front of a server.

use std::{
    fs::{self, OpenOptions},
    io,
    path::PathBuf,
    process::Command,
};

use tempfile::TempDir;

use super::{http, server::EtcdServer};
use crate::{daemon::Daemon, need::find, port::Port, sweeper::temporary_folder};

/// A private `etcd grpc-proxy`, killed when dropped.
#[derive(Debug)]
pub struct EtcdGrpcProxy {
    /// Declared before the folder, so that the process is killed before its folder is removed.
    daemon: Daemon,
    folder: TempDir,
    port: Port,
}

impl EtcdGrpcProxy {
    /// Starts a proxy in front of a server without TLS, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When `etcd` is missing, it ends, or does not answer in time; the error shows its log.
    pub fn start(server: &EtcdServer) -> io::Result<Self> {
        let folder = temporary_folder("testbed-etcd-proxy-")?;
        let proxy = Self { daemon: Daemon::default(), folder, port: Port::reserve()? };
        let answers = || Ok(http::get(&proxy.address(), "/health")?.contains("true"));
        let started = proxy.daemon.start(&mut proxy.command(server)?, answers);
        started.map_err(|error| {
            let log = fs::read_to_string(proxy.log_path()).unwrap_or_default();
            io::Error::new(error.kind(), format!("{error}\n{log}"))
        })?;
        Ok(proxy)
    }

    /// The proxy's port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The proxy's address, of the form `127.0.0.1:23790`.
    #[must_use]
    pub fn address(&self) -> String {
        self.port.address()
    }

    fn command(&self, server: &EtcdServer) -> io::Result<Command> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "etcd is not installed");
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(find("etcd").ok_or_else(missing)?);
        command.env_clear().stdout(log.try_clone()?).stderr(log).current_dir(self.folder.path());
        command.args(["grpc-proxy", "start", "--endpoints", &server.address()]);
        command.args(["--listen-addr", &self.address(), "--data-dir", "data"]);
        // Newer versions check their own health at this address.
        command.args(["--advertise-client-url", &self.address()]);
        Ok(command)
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}
