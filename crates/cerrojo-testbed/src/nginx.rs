//! nginx in front of HTTP servers.

use std::{fs, io, net::TcpStream, process::Command};

use tempfile::TempDir;

use crate::{daemon::Daemon, need::find, port::Port, sweeper::temporary_folder};

/// One process that writes only into its folder. It has room for more than 512 connections, since each waiter needs two.
const FRAME: &str = "daemon off; master_process off; pid pid; error_log errors;
events { worker_connections 8192; }
http {
    access_log requests;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    include site.conf;
}";

/// A private nginx, killed when dropped.
#[derive(Debug)]
pub struct Nginx {
    /// Declared before the folder, so that the process is killed before its folder is removed.
    daemon: Daemon,
    folder: TempDir,
    port: Port,
}

impl Nginx {
    /// Balances these servers, such as `127.0.0.1:7420`, with nginx's defaults. It sends them `Host: localhost`.
    ///
    /// # Errors
    ///
    /// As [`Nginx::with_site`].
    pub fn before(servers: &[&str]) -> io::Result<Self> {
        Self::with_directives(servers, "")
    }

    /// As [`Nginx::before`], with more directives for its location, such as `proxy_read_timeout 5s;`.
    ///
    /// # Errors
    ///
    /// As [`Nginx::with_site`].
    pub fn with_directives(servers: &[&str], directives: &str) -> io::Result<Self> {
        let servers: String = servers.iter().map(|server| format!("server {server}; ")).collect();
        Self::with_site(|listen| {
            format!(
                "upstream localhost {{ {servers}}}
                server {{ listen {listen}; location / {{ proxy_pass http://localhost; {directives} }} }}"
            )
        })
    }

    /// Starts a proxy whose block `http` has what `site` returns for the address to listen on.
    ///
    /// # Errors
    ///
    /// When `nginx` is missing, it ends, or does not listen in time; the error shows its log.
    pub fn with_site(site: impl FnOnce(&str) -> String) -> io::Result<Self> {
        let (folder, port) = (temporary_folder("testbed-nginx-")?, Port::reserve()?);
        fs::write(folder.path().join("nginx.conf"), FRAME)?;
        fs::write(folder.path().join("site.conf"), site(&port.address()))?;
        let missing = || io::Error::new(io::ErrorKind::NotFound, "nginx is not installed");
        let mut command = Command::new(find("nginx").ok_or_else(missing)?);
        command.env_clear().arg("-p").arg(folder.path()).args(["-e", "errors", "-c", "nginx.conf"]);
        let nginx = Self { daemon: Daemon::default(), folder, port };
        let listens = || Ok(TcpStream::connect(nginx.address()).is_ok());
        match nginx.daemon.start(&mut command, listens) {
            Ok(()) => Ok(nginx),
            Err(error) => Err(io::Error::new(error.kind(), format!("{error}\n{}", nginx.errors()))),
        }
    }

    /// The proxy's port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The proxy's address, of the form `127.0.0.1:8080`.
    #[must_use]
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// The proxy's URL, of the form `http://127.0.0.1:8080`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// The proxy's error log, which has a line for each failure of a server.
    #[must_use]
    pub fn errors(&self) -> String {
        fs::read_to_string(self.folder.path().join("errors")).unwrap_or_default()
    }

    /// The proxy's access log, with a line for each request that has ended.
    #[must_use]
    pub fn requests(&self) -> String {
        fs::read_to_string(self.folder.path().join("requests")).unwrap_or_default()
    }
}
