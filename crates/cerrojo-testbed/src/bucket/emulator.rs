//! moto and Azurite, each in a process that keeps its objects in memory.

use std::{fs, io, process::Command};

use data_encoding::BASE64;
use ring::hmac;
use tempfile::TempDir;

use super::cloud::{AZURE_ACCOUNT, BUCKET, Cloud, PYTHON_PACKAGES, SECRET};
use crate::{
    daemon::Daemon, http::Request, port::Port, shim::ClockSkew, sweeper::temporary_folder,
};

#[derive(Debug)]
pub(super) struct Emulator {
    /// Before the folder that it works in: fields are dropped in order.
    _daemon: Daemon,
    _folder: TempDir,
    pub(super) port: Port,
    pub(super) clock: ClockSkew,
}

impl Emulator {
    pub(super) fn start(cloud: Cloud) -> io::Result<Self> {
        let (folder, port, clock) =
            (temporary_folder("testbed-bucket-")?, Port::reserve()?, ClockSkew::new()?);
        let (mut command, create) = match cloud {
            Cloud::Azure => (azurite(port.number()), create_container()?),
            _ => (moto(port.number()), Request::new("PUT", &format!("/{BUCKET}"))),
        };
        let log_path = folder.path().join("log");
        let log = fs::File::create(&log_path)?;
        clock.apply(&mut command).stdout(log.try_clone()?).stderr(log).current_dir(folder.path());
        let daemon = Daemon::default();
        // 409: an earlier try has made it.
        let has_bucket = || Ok([200, 201, 409].contains(&create.send(port.number())?.status()));
        daemon.start(&mut command, has_bucket).map_err(|error| {
            let log = fs::read_to_string(log_path).unwrap_or_default();
            io::Error::new(
                error.kind(),
                format!("{error}; `cargo xtask test` installs the server\n{log}"),
            )
        })?;
        Ok(Self { _daemon: daemon, _folder: folder, port, clock })
    }
}

fn moto(port: u16) -> Command {
    let mut command = Command::new("python3");
    command.env("PYTHONPATH", PYTHON_PACKAGES).args([
        "-c",
        include_str!("s3.py"),
        &port.to_string(),
    ]);
    command
}

fn azurite(port: u16) -> Command {
    let mut command = Command::new("node");
    command
        .env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{SECRET}"))
        .arg(Cloud::Azure.program());
    command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string(), "--silent"]);
    command.args(["--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry"]);
    command
}

/// Signed with the account's key. Azurite takes any date.
fn create_container() -> io::Result<Request> {
    let (date, version) = ("Thu, 01 Jan 2026 00:00:00 GMT", "2021-08-06");
    let path = format!("/{AZURE_ACCOUNT}/{BUCKET}");
    let no_standard_headers = "\n".repeat(11);
    let signed = format!(
        "PUT\n{no_standard_headers}x-ms-date:{date}\nx-ms-version:{version}\n/{AZURE_ACCOUNT}{path}\nrestype:container"
    );
    let key = hmac::Key::new(
        hmac::HMAC_SHA256,
        &BASE64.decode(SECRET.as_bytes()).map_err(io::Error::other)?,
    );
    let signature = BASE64.encode(hmac::sign(&key, signed.as_bytes()).as_ref());
    Ok(Request::new("PUT", &format!("{path}?restype=container"))
        .with_header("x-ms-date", date)
        .with_header("x-ms-version", version)
        .with_header("authorization", &format!("SharedKey {AZURE_ACCOUNT}:{signature}")))
}
