//! One private etcd server, and its options.

use std::{
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{
    ctl::{self, Access},
    http,
};
use crate::{
    backup::Backup, certificates::Certificates, daemon::Daemon, need::find, port::Port,
    sweeper::temporary_folder,
};

/// A private `etcd` with a folder of its own, on ports of its own, killed when dropped.
///
/// Beside the port for clients it has one for the testbed, plain whatever the options say. Its write-ahead log takes
/// 128 MB of room on the disk from the start, most of it never written.
#[derive(Debug)]
pub struct EtcdServer {
    /// Declared before the folder, so that the process is killed before its folder is removed.
    daemon: Daemon,
    folder: TempDir,
    ports: Ports,
    arguments: Vec<String>,
    access: Access,
    /// Keeps the certificate files for as long as the server may be restarted.
    _certificates: Option<Certificates>,
}

impl EtcdServer {
    /// Starts a server without further options.
    ///
    /// # Errors
    ///
    /// As [`EtcdBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// A builder for setting options before the start.
    #[must_use]
    pub fn builder() -> EtcdBuilder {
        EtcdBuilder::default()
    }

    /// The password of `root` where [users are demanded](crate::EtcdBuilder::auth).
    pub const ROOT_PASSWORD: &str = ctl::ROOT_PASSWORD;

    pub(super) fn new(
        ports: Ports,
        arguments: Vec<String>,
        certificates: Option<Certificates>,
        access: Access,
    ) -> io::Result<Self> {
        let folder = temporary_folder("testbed-etcd-")?;
        let daemon = Daemon::default();
        Ok(Self { daemon, folder, ports, arguments, access, _certificates: certificates })
    }

    /// The server's port on 127.0.0.1 for clients, the same over restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.ports.client.number()
    }

    /// The server's address for clients, of the form `127.0.0.1:2379`.
    #[must_use]
    pub fn address(&self) -> String {
        self.ports.client.address()
    }

    /// The server's folder, with its log and its data.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The server's process id, if it runs.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.daemon.id()
    }

    /// All that the server has logged so far.
    ///
    /// # Errors
    ///
    /// When the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.log_path())?).into_owned())
    }

    /// The value of a Prometheus metric, as a whole number, summed over its labels.
    ///
    /// # Errors
    ///
    /// When the server does not answer, or has no such number.
    pub fn metric(&self, name: &str) -> io::Result<u64> {
        let said = http::get(&self.testbed_address(), "/metrics")?;
        metric(&said, name).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, name.to_owned()))
    }

    /// Runs `etcdctl` with these arguments at this server, and returns its output. It runs as `root` where users are demanded.
    ///
    /// The separate arguments `--endpoints` and `--user` override the server and the user. An empty user does not log in.
    ///
    /// # Errors
    ///
    /// When `etcdctl` fails, with its message. Most commands fail after 5 s without an answer, and all after 60 s.
    pub fn etcdctl(&self, words: &[&str]) -> io::Result<String> {
        ctl::run(&self.etcdctl_command(words)?)
    }

    /// As [`etcdctl`](Self::etcdctl), but returns the command without running it, for long commands such as `lock` or `watch`.
    ///
    /// # Errors
    ///
    /// When `etcdctl` is missing.
    pub fn etcdctl_command(&self, words: &[&str]) -> io::Result<Command> {
        ctl::command(&self.testbed_address(), &self.access, words)
    }

    /// Stops the server with SIGSTOP; returns once it stands still.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn freeze(&self) -> io::Result<()> {
        self.daemon.freeze()
    }

    /// Lets the server run on.
    ///
    /// # Errors
    ///
    /// When the server does not run.
    pub fn thaw(&self) -> io::Result<()> {
        self.daemon.thaw()
    }

    /// Kills the server with SIGKILL, also when it is frozen.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn kill(&self) -> io::Result<()> {
        self.daemon.kill()
    }

    /// Ends the server in order: a leader hands over to another first.
    ///
    /// # Errors
    ///
    /// When the server does not end.
    pub fn stop(&self) -> io::Result<()> {
        self.daemon.end(|process| process.signal(Signal::TERM))
    }

    /// Starts the server again on the same ports with its data. If it runs, it is [stopped](Self::stop) first. Returns once it
    /// serves clients, for which a majority of its cluster must run.
    ///
    /// # Errors
    ///
    /// When the server does not end, or as [`EtcdBuilder::start`].
    pub fn restart(&self) -> io::Result<()> {
        self.stop()?;
        self.spawn()?;
        self.await_health()
    }

    /// As [`restart`](Self::restart), but it needs no majority: it returns once it answers the other members.
    ///
    /// # Errors
    ///
    /// As [`restart`](Self::restart).
    pub fn restart_alone(&self) -> io::Result<()> {
        self.stop()?;
        self.spawn()?;
        self.await_peer()
    }

    /// Saves a snapshot.
    pub(crate) fn back_up(&self) -> io::Result<Backup> {
        let backup = Backup::new()?;
        self.etcdctl(&["snapshot", "save", &spelled(&backup.data())])?;
        Ok(backup)
    }

    /// Replaces the data of a server that does not run.
    pub(crate) fn replace_data(&self, backup: &Backup) -> io::Result<()> {
        let data = self.folder().join("data");
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        let mut command = match etcdutl() {
            Some(program) => Command::new(program),
            None => self.etcdctl_command(&[])?,
        };
        command.args(["snapshot", "restore"]).arg(backup.data()).arg("--data-dir").arg(data);
        let is_identity = |flag: &&String| IDENTITY.iter().any(|name| flag.starts_with(name));
        ctl::run(command.args(self.arguments.iter().filter(is_identity))).map(drop)
    }

    pub(super) fn peer_port(&self) -> u16 {
        self.ports.peer.number()
    }

    pub(super) fn spawn(&self) -> io::Result<()> {
        self.daemon.spawn(&mut self.invocation()?)
    }

    /// Waits until the server serves clients: it knows a leader, and all that the others have agreed on.
    pub(super) fn await_health(&self) -> io::Result<()> {
        self.await_answer("a healthy etcd", || {
            let said = http::get(&self.testbed_address(), "/health")?;
            Ok(said.contains("true"))
        })
    }

    /// Waits until the server serves the other members.
    pub(super) fn await_peer(&self) -> io::Result<()> {
        self.await_answer("an etcd that serves its peers", || {
            let said = http::get(&self.ports.peer.address(), "/version")?;
            Ok(said.contains("etcdserver"))
        })
    }

    pub(super) fn status(&self) -> io::Result<Status> {
        Status::parse(&http::post(&self.testbed_address(), "/v3/maintenance/status")?)
    }

    pub(super) fn testbed_address(&self) -> String {
        self.ports.testbed.address()
    }

    fn invocation(&self) -> io::Result<Command> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "etcd is not installed");
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(find("etcd").ok_or_else(missing)?);
        // etcd would take every variable ETCD_* for an option.
        command.env_clear().stderr(log).current_dir(self.folder());
        command.args(["--data-dir", "data"]).args(&self.arguments);
        Ok(command)
    }

    fn await_answer(&self, what: &str, look: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        self.daemon.await_answer(what, look).map_err(|error| self.with_log(&error))
    }

    fn with_log(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{error}\n{}", self.log().unwrap_or_default()))
    }

    fn log_path(&self) -> PathBuf {
        self.folder().join("log")
    }
}

/// The flags of a member that its restored data must agree with.
const IDENTITY: [&str; 3] = ["--name=", "--initial-cluster=", "--initial-advertise-peer-urls="];

/// The program `etcdutl`, which came with 3.5. From 3.6 on, `etcdctl` cannot restore. Only the one beside `etcd` surely has the
/// server's version.
fn etcdutl() -> Option<PathBuf> {
    Some(find("etcd")?.with_file_name("etcdutl")).filter(|program| program.is_file())
}

/// Where a member listens.
#[derive(Debug)]
pub(super) struct Ports {
    client: Port,
    peer: Port,
    testbed: Port,
    route: Route,
}

/// How the members reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    /// All members dial the one URL that a member advertises. But the name of a unix socket is relative to the folder of
    /// whoever dials, so each finds a proxy of its own there.
    Proxied,
}

impl Ports {
    pub(super) fn reserve(route: Route) -> io::Result<Self> {
        let (client, peer) = (Port::reserve()?, Port::reserve()?);
        Ok(Self { client, peer, testbed: Port::reserve()?, route })
    }

    /// The member's entry in the list of all members.
    pub(super) fn member(&self, index: usize) -> String {
        format!("{}={}", name(index), self.advertised(index))
    }

    fn advertised(&self, index: usize) -> String {
        match self.route {
            Route::Direct => format!("http://{}", self.peer.address()),
            Route::Proxied => format!("unix://{}", socket_name(index)),
        }
    }

    pub(super) fn flags(&self, index: usize, has_tls: bool) -> Vec<(String, String)> {
        let scheme = if has_tls { "https" } else { "http" };
        let client = format!("{scheme}://{}", self.client.address());
        let peer = format!("http://{}", self.peer.address());
        let flag = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        vec![
            flag("name", &name(index)),
            flag("listen-client-urls", &format!("{client},http://{}", self.testbed.address())),
            flag("advertise-client-urls", &client),
            flag("listen-peer-urls", &peer),
            flag("initial-advertise-peer-urls", &self.advertised(index)),
        ]
    }
}

/// The unix socket that leads to a member. etcd demands the form of a host and a port.
pub(super) fn socket_name(index: usize) -> String {
    format!("127.0.0.1:{}", index + 1)
}

fn name(index: usize) -> String {
    format!("node-{index}")
}

/// One member's view of the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    pub(super) member: u64,
    pub(super) term: u64,
    /// Whom it takes for the leader.
    pub(super) leader: Option<u64>,
}

impl Status {
    fn parse(json: &str) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::InvalidData, json.to_owned());
        let known = |name: &str| http::number(json, name).ok_or_else(missing);
        let leader = http::number(json, "leader");
        Ok(Self { member: known("member_id")?, term: known("raftTerm")?, leader })
    }
}

/// The value of this metric, whatever labels it has there. Large numbers are written with an exponent.
fn metric(said: &str, name: &str) -> Option<u64> {
    let rests = said.lines().filter_map(|line| line.strip_prefix(name));
    let samples = rests.filter(|rest| rest.starts_with([' ', '{']));
    let values = samples.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
    let sum = values.reduce(|one, other| one + other)?;
    format!("{sum:.0}").parse().ok()
}

/// A path as an option's value.
pub(super) fn spelled(path: &Path) -> String {
    path.display().to_string()
}

/// Shorter times than in production, so that a test need not wait for an election.
const DEFAULTS: [(&str, &str); 6] = [
    ("heartbeat-interval", "50"),
    ("election-timeout", "500"),
    // Passwords are no secrets here, and the machine is small.
    ("bcrypt-cost", "4"),
    ("logger", "zap"),
    ("log-outputs", "stderr"),
    ("initial-cluster-state", "new"),
];

/// The options of a server that is not started yet. The builder can be used more than once.
#[derive(Clone, Debug, Default)]
pub struct EtcdBuilder {
    options: Vec<(String, String)>,
    certificates: Option<Certificates>,
    access: Access,
}

impl EtcdBuilder {
    /// Sets a flag of the command line, such as `auth-token-ttl`. If a name is set twice, the later value wins.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        self.options.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets how often a leader sends a heartbeat, and how long the others wait for one, in whole milliseconds. The wait must be
    /// at least 5 heartbeats. The defaults here are 50 ms and 500 ms; etcd's own are 100 ms and 1 s.
    ///
    /// No lease is granted for less than one and a half election timeouts, rounded up to a second.
    #[must_use]
    pub fn pace(self, heartbeat: Duration, election: Duration) -> Self {
        self.option("heartbeat-interval", &heartbeat.as_millis().to_string())
            .option("election-timeout", &election.as_millis().to_string())
    }

    /// Syncs nothing to the disk: only for tests in which no machine crashes. A kill loses nothing.
    #[must_use]
    pub fn fast(self) -> Self {
        self.option("unsafe-no-fsync", "true")
    }

    /// Speaks TLS with clients, and nothing else; asks them for no certificate. Members speak plainly to each other.
    #[must_use]
    pub fn tls(mut self, certificates: &Certificates) -> Self {
        self.certificates = Some(certificates.clone());
        self.option("cert-file", &spelled(&certificates.server()))
            .option("key-file", &spelled(&certificates.server_key()))
    }

    /// As [`tls`](Self::tls), but only with clients that have a certificate of the same authority. Together with
    /// [`auth`](Self::auth) a client without a password is the user that its certificate names: `client`.
    #[must_use]
    pub fn mutual_tls(self, certificates: &Certificates) -> Self {
        self.tls(certificates)
            .option("client-cert-auth", "true")
            .option("trusted-ca-file", &spelled(&certificates.authority()))
    }

    /// Demands a user and a password of everybody. `root` may do everything; its password is
    /// [`EtcdServer::ROOT_PASSWORD`].
    #[must_use]
    pub fn auth(mut self) -> Self {
        self.access.is_demanded = true;
        self
    }

    /// As [`auth`](Self::auth), with one more user, who may read and write all keys that begin with `prefix`, and no
    /// others.
    #[must_use]
    pub fn user(mut self, name: &str, password: &str, prefix: &str) -> Self {
        self.access.add(name, password, prefix);
        self.auth()
    }

    /// Starts a single server, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When `etcd` or `etcdctl` is missing, it ends, or does not answer in time; the error shows its log.
    pub fn start(&self) -> io::Result<EtcdServer> {
        let ports = Ports::reserve(Route::Direct)?;
        let members = ports.member(0);
        let server = self.member(0, ports, &members)?;
        server.spawn()?;
        server.await_health()?;
        self.close(|words| server.etcdctl(words))?;
        Ok(server)
    }

    /// Prepares one member without starting it. `members` is the value of `--initial-cluster`.
    pub(super) fn member(
        &self,
        index: usize,
        ports: Ports,
        members: &str,
    ) -> io::Result<EtcdServer> {
        let mut flags = ports.flags(index, self.certificates.is_some());
        flags.push(("initial-cluster".to_owned(), members.to_owned()));
        let defaults = DEFAULTS.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        flags.extend(defaults.chain(self.options.iter().cloned()));
        let arguments = flags.iter().map(|(name, value)| format!("--{name}={value}")).collect();
        let (certificates, access) = (self.certificates.clone(), self.access.clone());
        EtcdServer::new(ports, arguments, certificates, access)
    }

    /// Makes the users by `etcdctl`, and demands them from now on, in the whole cluster.
    pub(super) fn close(&self, etcdctl: impl Fn(&[&str]) -> io::Result<String>) -> io::Result<()> {
        self.access.demand(&etcdctl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_with_labels_are_added_up() {
        let said = "# TYPE a counter\na{m=\"x y\"} 2\na{m=\"z\"} 1.5e+06\na_total 7\n";
        assert_eq!(metric(said, "a"), Some(1_500_002));
        assert_eq!((metric(said, "a_total"), metric(said, "b")), (Some(7), None));
    }
}
