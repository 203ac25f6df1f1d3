//! An object store that is a process. MinIO and SeaweedFS keep their objects in a folder, moto and Azurite in memory.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use data_encoding::BASE64;
use ring::hmac;
use tempfile::TempDir;

use super::cloud::{ACCESS_KEY, AZURE_ACCOUNT, BUCKET, Cloud, PYTHON_PACKAGES, SECRET, signed};
use crate::{
    daemon::Daemon, http::Request, port::Port, shim::ClockSkew, sweeper::temporary_folder,
};

/// The options for the ports on which the parts of SeaweedFS talk to each other. The first two are the master's.
const INNER_PORTS: [&str; 7] = [
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
    "s3.port.grpc",
];

#[derive(Debug)]
pub(super) struct Program {
    pub(super) daemon: Daemon,
    /// The master of SeaweedFS, which places the data. It gets no faults: after a restart it would place none for 15 s.
    master: Daemon,
    folder: TempDir,
    cloud: Cloud,
    pub(super) port: Port,
    inner_ports: Vec<Port>,
    pub(super) clock: Option<ClockSkew>,
}

impl Program {
    pub(super) fn start(cloud: Cloud) -> io::Result<Self> {
        let inner = INNER_PORTS.iter().filter(|_| cloud == Cloud::SeaweedFs);
        let program = Self {
            daemon: Daemon::default(),
            master: Daemon::default(),
            folder: temporary_folder("testbed-bucket-")?,
            cloud,
            port: Port::reserve()?,
            inner_ports: inner.map(|_| Port::reserve()).collect::<io::Result<_>>()?,
            clock: cloud.has_settable_clock().then(ClockSkew::new).transpose()?,
        };
        if cloud == Cloud::SeaweedFs {
            let mut master = seaweedfs_master(program.folder.path(), &program.inner_ports);
            program
                .master
                .spawn(program.logged(&mut master)?)
                .map_err(|error| program.unstarted(&error))?;
        }
        program.run().map(|()| program)
    }

    /// Starts the process on what its folder holds, and waits until it serves the bucket.
    pub(super) fn run(&self) -> io::Result<()> {
        let (folder, port) = (self.folder.path(), self.port.number());
        let mut command = match self.cloud {
            Cloud::S3 => minio(folder, port),
            Cloud::SeaweedFs => seaweedfs(folder, port, &self.inner_ports)?,
            Cloud::Azure => azurite(port),
            _ => moto(port),
        };
        if let Some(clock) = &self.clock {
            clock.apply(&mut command);
        }
        self.daemon
            .start(self.logged(&mut command)?, || self.serves())
            .map_err(|error| self.unstarted(&error))
    }

    fn logged<'a>(&self, command: &'a mut Command) -> io::Result<&'a mut Command> {
        let log = fs::File::options().create(true).append(true).open(self.log())?;
        Ok(command.stderr(log).current_dir(self.folder.path()))
    }

    fn unstarted(&self, error: &io::Error) -> io::Error {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let help = "`cargo xtask long` installs the servers, MinIO and SeaweedFS by `micromamba`";
        io::Error::new(error.kind(), format!("{}: {error}; {help}\n{log}", self.cloud))
    }

    pub(super) fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    fn serves(&self) -> io::Result<bool> {
        let status = |request: Request| request.send(self.port.number()).map(|it| it.status());
        let put = |key: &str, body: &str| {
            let request = Request::new("PUT", &format!("/{BUCKET}{key}"));
            signed(Request { body: body.into(), ..request }, "s3")
        };
        let create = if self.cloud == Cloud::Azure { create_container()? } else { put("", "") };
        // 409 means that an earlier try has made the bucket.
        let has_bucket = [200, 201, 409].contains(&status(create)?);
        // SeaweedFS answers before it has a volume for data.
        Ok(has_bucket && (self.cloud != Cloud::SeaweedFs || status(put("/ready", "yes"))? == 200))
    }
}

impl Drop for Program {
    /// SeaweedFS has a socket in `/tmp` for each of its parts, named after the port.
    fn drop(&mut self) {
        drop((self.daemon.kill(), self.master.kill()));
        for (option, port) in INNER_PORTS.iter().zip(&self.inner_ports) {
            if let Some(part) = option.strip_suffix(".port.grpc") {
                drop(fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", port.number())));
            }
        }
    }
}

/// A command that takes no settings from this machine.
fn isolated(cloud: Cloud, home: &Path) -> Command {
    let mut command = Command::new(cloud.program());
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", home);
    command
}

fn minio(folder: &Path, port: u16) -> Command {
    let mut command = isolated(Cloud::S3, folder);
    command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET)]);
    command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|it| (it, "off")));
    command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}"), "--certs-dir"]);
    command.args([folder.join("certs"), folder.join("data")]);
    command
}

fn weed(part: &str, folder: &Path) -> Command {
    let mut command = isolated(Cloud::SeaweedFs, folder);
    // Without `-ip` it takes the machine's outer address.
    command.args(["-logtostderr", part, "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
    command
}

fn seaweedfs_master(folder: &Path, inner_ports: &[Port]) -> Command {
    let mut command = weed("master", folder);
    command.args(["-telemetry=false", "-peers=none", "-volumeSizeLimitMB=64"]);
    let ports = ["port", "port.grpc"].iter().zip(inner_ports);
    command.args(ports.map(|(option, port)| format!("-{option}={}", port.number())));
    command.arg(format!("-mdir={}", folder.display()));
    command
}

fn seaweedfs(folder: &Path, port: u16, inner_ports: &[Port]) -> io::Result<Command> {
    let users = format!(
        r#"{{"identities":[{{"name":"testbed","credentials":[{{"accessKey":"{ACCESS_KEY}","secretKey":"{SECRET}"}}],"actions":["Admin","Read","Write","List"]}}]}}"#
    );
    fs::write(folder.join("users.json"), users)?;
    fs::create_dir_all(folder.join("data"))?;
    let master = inner_ports.iter().take(2).map(|port| port.number().to_string());
    let master = format!("-master.peers=127.0.0.1:{}", Vec::from_iter(master).join("."));
    let mut command = weed("server", folder);
    command.args(["-master=false", "-master.telemetry=false", &master, "-volume.max=40"]);
    command.args(["-filer", "-s3", "-s3.port.iceberg=0", &format!("-s3.port={port}")]);
    let ports = INNER_PORTS.iter().zip(inner_ports).skip(2);
    command.args(ports.map(|(option, port)| format!("-{option}={}", port.number())));
    for (option, name) in [
        ("dir", "data"),
        ("s3.config", "users.json"),
        ("filer.localSocket", "filer.sock"),
        ("s3.localSocket", "s3.sock"),
    ] {
        command.arg(format!("-{option}={}", folder.join(name).display()));
    }
    Ok(command)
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

/// The request that creates Azure's container, signed with the account's key. Azurite takes any date.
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
