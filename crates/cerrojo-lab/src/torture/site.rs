//! The store under torture, on the lab's own servers or at a user's URL, and the bounds by which its progress is judged.

use std::{fmt, io, ops::Range, time::Duration};

use cerrojo::{AnyLocker, Deadline, OwnerId};
use cerrojo_testbed::{Cloud, Process};

use super::{
    messages::{TTL_MAX, TTLS, Workload},
    schedule::{ClientFault, FaultKind, ServerFault},
};
use crate::{
    blocking::block_on,
    history::{Bounds, Note, Start},
    servers::{self, Ability, BehindNginx, Bucket, Kind, PostgresPair, Servers},
    stage::{self, PATIENCE, Stage},
};

/// The longest TTL of a job on the lab's servers.
const JOB_TTL_MAX: Duration = Duration::from_secs(2 * 60 * 60);

/// The longest TTL of a job on a user's store, which must not be left with locks for hours. The first of these that the store
/// grants is used.
const THEIR_TTL_MAX_SECS: [u64; 3] = [20, 4, 2];

/// How long an impatient client waits for an answer, and how long the others wait for a node of Redlock.
const IMPATIENT_MS: u64 = 400;
const NODE_LIMIT_MS: u64 = 1000;

/// The environment that a client of the store needs.
pub(super) type Variables = Vec<(&'static str, &'static str)>;

/// What `--store` names.
#[derive(Clone)]
pub(crate) enum Store {
    Kind(Kind),
    /// A bucket, with its name from [`Bucket::NAMES`].
    Bucket(&'static str, Cloud),
    Nginx,
    Url(String),
}

/// A URL may have a password, so only its scheme is shown.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(kind) => kind.fmt(f),
            Self::Bucket(name, _) => f.pad(name),
            Self::Nginx => f.pad("nginx"),
            Self::Url(url) => {
                write!(f, "your {}: store", url.split(':').next().unwrap_or_default())
            }
        }
    }
}

/// The part of the torture that uses a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Busy,
    Jobs,
    Once,
}

pub(super) struct Site {
    place: Place,
    part: Part,
    /// The prefix of all lock names. In a user's store, no other program or run uses it.
    prefix: String,
    pub(super) ttl_max: Duration,
}

enum Place {
    Own(Box<dyn Servers>),
    /// The lab never stops, restores or reconfigures these servers.
    Theirs(String),
}

impl Site {
    pub(super) fn open(store: &Store, part: Part) -> io::Result<Self> {
        let (mut prefix, mut ttl_max) =
            ("lock".to_owned(), if part == Part::Busy { TTL_MAX } else { JOB_TTL_MAX });
        let place = match (store, part) {
            (Store::Kind(kind), Part::Busy) => Place::Own(servers::start(*kind, ttl_max)?),
            (Store::Kind(Kind::Postgres), Part::Once) => {
                Place::Own(Box::new(PostgresPair::start()?))
            }
            (Store::Kind(kind), Part::Jobs | Part::Once) => {
                Place::Own(servers::start_without_restores(*kind, ttl_max)?)
            }
            (Store::Bucket(_, cloud), _) => Place::Own(Box::new(start_bucket(*cloud)?)),
            (Store::Nginx, _) => Place::Own(Box::new(BehindNginx::start()?)),
            (Store::Url(url), _) => {
                prefix = their_prefix();
                try_out(url, &prefix, &TTLS)?;
                let mut ttls = THEIR_TTL_MAX_SECS.map(Duration::from_secs).into_iter();
                ttl_max =
                    ttls.find(|ttl| try_out(url, &prefix, &[*ttl]).is_ok()).unwrap_or(TTL_MAX);
                Place::Theirs(url.clone())
            }
        };
        Ok(Self { place, part, prefix, ttl_max })
    }

    /// Begins a run on this store, with its servers and its bounds.
    pub(super) fn stage(&self, start: Start) -> io::Result<Stage> {
        let servers = self.servers().map(|servers| servers.names()).unwrap_or_default();
        let stage = Stage::new(Start { servers, ..start })?;
        stage.history().note(Note::Bounds(self.bounds())).map(|()| stage)
    }

    pub(super) fn bounds(&self) -> Bounds {
        let mut bounds =
            if self.is_nginx() { bounds_of_lock_servers() } else { bounds_of(&self.plain_url()) };
        if self.servers().is_none() || self.is_embedded() {
            return bounds;
        }
        match self.part {
            Part::Busy => bounds.call_limit_ms = IMPATIENT_MS,
            Part::Jobs if self.is_redlock() => bounds.call_limit_ms = NODE_LIMIT_MS,
            Part::Jobs | Part::Once => {}
        }
        if self.part == Part::Busy && self.is_redlock() {
            // A node that was restarted has a grace period.
            bounds.recovery_ms += TTL_MAX.as_secs() * 1000;
        }
        bounds
    }

    pub(super) fn lock_name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Fails if this is a user's store, and it grants no lock now.
    pub(super) fn answers(&self) -> io::Result<()> {
        match &self.place {
            Place::Own(_) => Ok(()),
            Place::Theirs(url) => try_out(url, &their_prefix(), &TTLS),
        }
    }

    pub(super) fn servers(&self) -> Option<&dyn Servers> {
        match &self.place {
            Place::Own(servers) => Some(servers.as_ref()),
            Place::Theirs(_) => None,
        }
    }

    pub(super) fn is_embedded(&self) -> bool {
        self.plain_url().starts_with("local:")
    }

    /// Whether it is the lab's own bucket.
    fn is_bucket(&self) -> bool {
        self.servers().is_some() && ["gs:", "s3:"].iter().any(|it| self.plain_url().starts_with(it))
    }

    /// Whether its clients allow for a jump of 10 s in the server's clock.
    pub(super) fn has_clock_margin(&self) -> bool {
        self.is_bucket() || self.plain_url().starts_with("mysql:")
    }

    /// Whether it is the lab's own lock servers.
    fn is_nginx(&self) -> bool {
        self.servers().is_some() && self.plain_url().starts_with("http:")
    }

    pub(super) fn is_etcd(&self) -> bool {
        self.plain_url().starts_with("etcd")
    }

    fn is_redlock(&self) -> bool {
        self.plain_url().starts_with("redlock")
    }

    /// All shares that the store has.
    pub(super) fn shares(&self) -> Workload {
        if self.is_redlock() { Workload::Readers } else { Workload::ReadersAndPermits }
    }

    pub(super) fn variables(&self) -> Variables {
        if self.is_bucket() { Cloud::variables().into() } else { Vec::new() }
    }

    /// The ports of 127.0.0.1 in front of which a proxy can stand.
    pub(super) fn ports(&self) -> Vec<u16> {
        match &self.place {
            Place::Own(servers) => servers.ports(),
            Place::Theirs(url) => loopback_ports(url).into_iter().map(|(_, port)| port).collect(),
        }
    }

    /// The URL with other ports. On the lab's servers, an `impatient` client gives up its calls sooner than the others.
    pub(super) fn url(&self, ports: &[u16], is_impatient: bool) -> String {
        let mut url = match &self.place {
            Place::Own(servers) => servers.url(ports),
            Place::Theirs(url) => return with_ports(url, ports),
        };
        let impatient =
            (is_impatient && !ports.is_empty()).then_some(("call_limit_ms", IMPATIENT_MS));
        // The default is 50 ms for a short TTL. A busy machine misses that without a fault.
        let node_limit = self.is_redlock().then_some(("node_limit_ms", NODE_LIMIT_MS));
        for (option, ms) in impatient.into_iter().chain(node_limit) {
            url += &format!("{}{option}={ms}", if url.contains('?') { '&' } else { '?' });
        }
        url
    }

    /// The URL by way of the gateway that disowns writes, if there is one.
    pub(super) fn url_by_gateway(&self, ports: &[u16]) -> Option<String> {
        self.servers()?.url_by_gateway(ports)
    }

    pub(super) fn tell_tally(&self, stage: &Stage) -> io::Result<()> {
        self.servers().and_then(Servers::tally).map_or(Ok(()), |tally| stage.step(tally))
    }

    fn plain_url(&self) -> String {
        match &self.place {
            Place::Own(servers) => servers.url(&servers.ports()),
            Place::Theirs(url) => url.clone(),
        }
    }

    /// Whether this store can have such a fault. A packet can always be held back on its way to the storage.
    pub(super) fn can(&self, kind: FaultKind) -> bool {
        let can = |ability| self.servers().is_some_and(|servers| servers.can(ability));
        match kind {
            FaultKind::Client(
                ClientFault::Cut
                | ClientFault::LoseReply
                | ClientFault::Stall
                | ClientFault::Distance,
            ) => !self.ports().is_empty(),
            FaultKind::Client(_) => true,
            FaultKind::Server(ServerFault::Clock) => can(Ability::Clock),
            FaultKind::Server(ServerFault::Isolate) => can(Ability::Isolate),
            FaultKind::Server(ServerFault::Disown) => can(Ability::Disown),
            FaultKind::Server(ServerFault::Restore) => can(Ability::Restore),
            FaultKind::Server(_) => self.servers().is_some() && !self.is_embedded(),
        }
    }
}

fn their_prefix() -> String {
    format!("cerrojo-lab-{}", OwnerId::random().short())
}

/// A child makes the store, since the credentials must be in the environment.
fn start_bucket(cloud: Cloud) -> io::Result<Bucket> {
    let bucket = Bucket::start(cloud)?;
    let mut child = Process::spawn(Stage::this_program("init").envs(Cloud::variables()))?;
    child.say(&serde_json::to_string(&bucket.url(&bucket.ports()))?)?;
    let is_made = child.wait(PATIENCE)?.success();
    is_made.then_some(bucket).ok_or_else(|| io::Error::other("the bucket's store was not made"))
}

/// The child of [`start_bucket`]: it reads a URL, and creates that store.
pub(crate) fn init_store() -> io::Result<()> {
    let Some(url) = stage::hear::<String>()? else { return Ok(()) };
    block_on(cerrojo::init_store(&url, &[])).map(drop)
}

/// Takes one lock, so that a wrong URL gives one clear error and not minutes of failed cycles.
fn try_out(url: &str, lock: &str, ttls: &[Duration]) -> io::Result<()> {
    let tried = block_on(async {
        let locks = AnyLocker::connect(url).await?;
        for ttl in ttls {
            locks.acquire(lock).ttl(*ttl).wait(Duration::from_secs(5)).await?.release().await?;
        }
        locks.close(Deadline::after(Duration::from_secs(5))).await
    });
    tried.map_err(|error| io::Error::new(error.kind(), format!("--store: {error}")))
}

/// The ports that the URL gives for this machine, each with the place of its digits.
fn loopback_ports(url: &str) -> Vec<(Range<usize>, u16)> {
    let Some((scheme, rest)) = url.split_once("://") else { return Vec::new() };
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let hosts = authority.rsplit('@').next().unwrap_or_default();
    let mut end = scheme.len() + "://".len() + authority.len() - hosts.len();
    let ports = hosts.split(',').filter_map(|address| {
        end += address.len() + 1;
        let digits = address.strip_prefix("127.0.0.1:").or(address.strip_prefix("localhost:"))?;
        Some((end - 1 - digits.len()..end - 1, digits.parse().ok()?))
    });
    // These clients learn other addresses from the servers, and would go around a proxy.
    ports.filter(|_| !scheme.ends_with("+sentinel") && !scheme.ends_with("+cluster")).collect()
}

fn with_ports(url: &str, ports: &[u16]) -> String {
    let mut changed = url.to_owned();
    for ((place, _), port) in loopback_ports(url).into_iter().zip(ports).rev() {
        changed.replace_range(place, &port.to_string());
    }
    changed
}

/// The bounds of a store with default options: the limits on its page in `docs/backends`, rounded up.
fn bounds_of(url: &str) -> Bounds {
    let usual = Bounds {
        at_ns: 0,
        call_limit_ms: 2000,
        recovery_ms: 2000,
        hand_off_ms: 3000,
        late_end_ms: 1000,
        silent_waiter_ms: 7000,
        validity_percent: 99,
        sends_copies: false,
        has_races: false,
    };
    // A newcomer allows 10 s for the store's clock, which it reads in whole seconds.
    let of_records = Bounds { call_limit_ms: 5000, late_end_ms: 12_000, has_races: true, ..usual };
    let is = |schemes: &[&str]| schemes.iter().any(|scheme| url.starts_with(scheme));
    if is(&["local:"]) {
        Bounds { call_limit_ms: 5000, silent_waiter_ms: 2500, ..usual }
    } else if is(&["postgres", "redis"]) {
        usual
    } else if is(&["redlock"]) {
        Bounds { call_limit_ms: 50, ..usual }
    } else if is(&["etcd"]) {
        Bounds { call_limit_ms: 1000, recovery_ms: 3000, ..usual }
    } else if is(&["zookeeper"]) {
        let sessions = Bounds { recovery_ms: 3000, silent_waiter_ms: 8000, ..usual };
        Bounds { late_end_ms: 2000, validity_percent: 66, ..sessions }
    } else if is(&["kubernetes"]) {
        // A dead waiter rests for 5 s, and then has 2 s to answer a call.
        Bounds { silent_waiter_ms: 7000, ..of_records }
    } else if is(&["mysql:", "mariadb:"]) {
        // A dead waiter rests for 6.25 s, and then has 2.5 s to answer a call.
        Bounds { silent_waiter_ms: 9000, ..of_records }
    } else if is(&["s3:", "gs:", "az:", "file:"]) {
        // A dead waiter rests for 17.5 s, and then has 7 s to answer a call.
        Bounds { hand_off_ms: 7000, silent_waiter_ms: 25_000, ..of_records }
    } else {
        // A lock server may have any of these stores.
        Bounds {
            call_limit_ms: 50,
            recovery_ms: 3000,
            hand_off_ms: 7000,
            late_end_ms: 12_000,
            silent_waiter_ms: 25_000,
            validity_percent: 66,
            sends_copies: true,
            ..usual
        }
    }
}

/// The bounds of the lab's own lock servers. They add the call's limit and the copies of `http://` to the bounds of their
/// store, and nothing else.
fn bounds_of_lock_servers() -> Bounds {
    Bounds { call_limit_ms: 4000, sends_copies: true, ..bounds_of("postgres:") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_of_this_machine_are_replaced() {
        let url =
            "etcd://localhost:1@127.0.0.1:2379,far:2379,localhost:80/localhost:5?x=127.0.0.1:6";
        assert!(loopback_ports(url).into_iter().map(|(_, port)| port).eq([2379, 80]));
        assert_eq!(
            with_ports(url, &[7, 40000]),
            "etcd://localhost:1@127.0.0.1:7,far:2379,localhost:40000/localhost:5?x=127.0.0.1:6"
        );
        for url in ["local:/tmp/x", "redis://localhost", "redis+cluster://127.0.0.1:1", "redis://"]
        {
            assert_eq!(with_ports(url, &[7]), url);
        }
    }

    #[test]
    fn a_url_is_shown_without_its_password() {
        assert_eq!(Store::Url("redis://:secret@host".into()).to_string(), "your redis: store");
    }
}
