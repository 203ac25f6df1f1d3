//! The store under torture: servers of the lab's own, or somebody's URL.

use std::{fmt, io, ops::Range, time::Duration};

use cerrojo::{AnyLocker, Deadline, OwnerId};

use super::{
    messages::{TTL_MAX, TTLS},
    schedule::{ClientFault, FaultKind, ServerFault},
};
use crate::{
    blocking::block_on,
    servers::{self, Ability, Kind, Servers},
};

/// What `--store` names.
#[derive(Clone)]
pub(crate) enum Store {
    Kind(Kind),
    Url(String),
}

/// A URL may have a password, so only its scheme is shown.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(kind) => kind.fmt(f),
            Self::Url(url) => {
                write!(f, "your {}: store", url.split(':').next().unwrap_or_default())
            }
        }
    }
}

pub(super) enum Site {
    Own(Box<dyn Servers>),
    /// The lab never stops, restores or reconfigures these servers.
    Theirs(String),
}

impl Site {
    pub(super) fn open(store: &Store, lock: &str) -> io::Result<Self> {
        match store {
            Store::Kind(kind) => servers::start(*kind, TTL_MAX).map(Self::Own),
            Store::Url(url) => try_out(url, lock).map(|()| Self::Theirs(url.clone())),
        }
    }

    /// Fails if somebody's own store grants no lock now.
    pub(super) fn answers(&self) -> io::Result<()> {
        match self {
            Self::Own(_) => Ok(()),
            Self::Theirs(url) => {
                try_out(url, &format!("cerrojo-lab-{}", OwnerId::random().short()))
            }
        }
    }

    pub(super) fn servers(&self) -> Option<&dyn Servers> {
        match self {
            Self::Own(servers) => Some(servers.as_ref()),
            Self::Theirs(_) => None,
        }
    }

    pub(super) fn is_embedded(&self) -> bool {
        match self {
            Self::Own(servers) => servers.ports().is_empty(),
            Self::Theirs(url) => url.starts_with("local:"),
        }
    }

    /// The ports of 127.0.0.1 in front of which a proxy can stand.
    pub(super) fn ports(&self) -> Vec<u16> {
        match self {
            Self::Own(servers) => servers.ports(),
            Self::Theirs(url) => loopback_ports(url).into_iter().map(|(_, port)| port).collect(),
        }
    }

    /// The URL with other ports. On the lab's servers, an `impatient` client gives up its calls sooner than the others.
    pub(super) fn url(&self, ports: &[u16], is_impatient: bool) -> String {
        match self {
            Self::Own(servers) if is_impatient && !ports.is_empty() => {
                let url = servers.url(ports);
                format!("{url}{}call_limit_ms=400", if url.contains('?') { '&' } else { '?' })
            }
            Self::Own(servers) => servers.url(ports),
            Self::Theirs(url) => with_ports(url, ports),
        }
    }

    /// Whether this store can have such a fault. A packet can always be held back on its way to the storage.
    pub(super) fn can(&self, kind: FaultKind) -> bool {
        let can = |ability| self.servers().is_some_and(|servers| servers.can(ability));
        match kind {
            FaultKind::Client(ClientFault::Cut | ClientFault::LoseReply) => {
                !self.ports().is_empty()
            }
            FaultKind::Client(_) => true,
            FaultKind::Server(ServerFault::Clock) => can(Ability::Clock),
            FaultKind::Server(ServerFault::Isolate) => can(Ability::Isolate),
            FaultKind::Server(ServerFault::Restore) => can(Ability::Restore),
            FaultKind::Server(_) => self.servers().is_some() && !self.is_embedded(),
        }
    }
}

/// Takes one lock, so that a wrong URL gives one clear error and not minutes of failed turns.
fn try_out(url: &str, lock: &str) -> io::Result<()> {
    let tried = block_on(async {
        let locks = AnyLocker::connect(url).await?;
        for ttl in TTLS {
            locks.acquire(lock).ttl(ttl).wait(Duration::from_secs(5)).await?.release().await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_of_this_machine_are_replaced() {
        let url =
            "etcd://localhost:1@127.0.0.1:2379,far:2379,localhost:80/localhost:5?x=127.0.0.1:6";
        assert_eq!(Site::Theirs(url.into()).ports(), [2379, 80]);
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
