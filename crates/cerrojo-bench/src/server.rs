//! A running `cerrojo serve`.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::mpsc,
    time::Duration,
};

use crate::{Result, process::Worker};

/// A server that is silent for this long has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// It is killed when dropped.
pub(crate) struct Server {
    process: Worker,
    pub(crate) address: SocketAddr,
}

impl Server {
    /// It writes its default log into `log`.
    pub(crate) fn start(program: &Path, url: &str, log: &Path) -> Result<Self> {
        let mut serve = Command::new(program);
        serve.args(["serve", "--store", url, "--listen", "127.0.0.1:0"]);
        // The server counts all clients of one address as one.
        serve.args(["--client-rate-max", "1000000"]);
        let (sender, output) = mpsc::channel();
        let process =
            Worker::spawn(serve.env_remove("CERROJO_LOG").stderr(File::create(log)?), sender)?;
        let Ok(printed) = output.recv_timeout(TIMEOUT) else {
            return Err(format!("the server did not start: {}", fs::read_to_string(log)?).into());
        };
        let address =
            address_in(&printed.line).ok_or_else(|| format!("no URL in `{}`", printed.line))?;
        Ok(Self { process, address: address.parse()? })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }
}

fn address_in(line: &str) -> Option<&str> {
    line.split_once("http://")?.1.split([' ', '/']).next()
}
