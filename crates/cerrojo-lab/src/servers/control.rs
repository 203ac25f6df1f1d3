//! The trait by which the lab controls the servers of any store, and what its implementations share.

use std::{
    fmt::Debug,
    fs, io,
    iter::zip,
    path::Path,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use cerrojo_testbed::Traffic;

/// Which traffic between one server and its peers is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// What the server sends.
    Out,
    /// What the server receives.
    In,
    /// Both.
    Both,
}

/// A fault that only some stores can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// [`Servers::set_clock`].
    Clock,
    /// [`Servers::isolate`].
    Isolate,
    /// [`Servers::disown`].
    Disown,
    /// [`Servers::back_up`] and [`Servers::restore`].
    Restore,
    /// The same, but after a restore clients refuse the store until [`Servers::replace`].
    Replace,
}

/// The running servers of one store. They are killed when this is dropped. A server is named by its place in
/// [`names`](Servers::names).
///
/// Each call fails when a server does not do as told in time, or the store lacks the [`Ability`].
pub trait Servers: Debug + Send + Sync {
    /// A name for each server. The embedded store has none.
    fn names(&self) -> Vec<String>;

    /// Each server's port for clients on 127.0.0.1, the same over restarts and restores. Behind a load balancer, only its port.
    fn ports(&self) -> Vec<u16>;

    /// The store's URL for a client that reaches the servers by these ports, such as those of proxies.
    fn url(&self, ports: &[u16]) -> String;

    /// As [`url`](Servers::url), by way of the gateway that can [`disown`](Servers::disown) writes. `None` if there is none.
    fn url_by_gateway(&self, _ports: &[u16]) -> Option<String> {
        None
    }

    /// Whether the store can have this fault.
    fn can(&self, ability: Ability) -> bool;

    /// Waits until every server serves clients.
    fn await_ready(&self) -> io::Result<()>;

    /// Waits until a load balancer in front of the servers, if there is one, sends requests to each of them.
    fn await_in_use(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether a server has logged, since the last call, that it delays a request for seconds. The store's page gives the
    /// reason.
    fn has_stalled(&self) -> bool {
        false
    }

    /// What the servers have counted that no history shows, for people.
    fn tally(&self) -> Option<String> {
        None
    }

    /// The server that leads; `None` for a store without a leader. It waits until one does.
    fn leader(&self) -> io::Result<Option<usize>>;

    /// Stops a server with SIGSTOP.
    fn freeze(&self, server: usize) -> io::Result<()>;

    /// Lets a frozen server run on.
    fn thaw(&self, server: usize) -> io::Result<()>;

    /// Kills a server with SIGKILL. It keeps all that it has acknowledged.
    fn kill(&self, server: usize) -> io::Result<()>;

    /// Starts a server again with its data. One that runs is ended in order first. A member of a cluster may not
    /// [serve](Servers::await_ready) yet.
    fn restart(&self, server: usize) -> io::Result<()>;

    /// Sets a server's wall clock so many nanoseconds ahead of the right time; behind it, if negative.
    fn set_clock(&self, server: usize, ahead_ns: i64) -> io::Result<()>;

    /// Holds back traffic between a server and its peers. Clients still reach it.
    fn isolate(&self, server: usize, way: Way) -> io::Result<()>;

    /// Lets the gateway answer each write with an error, after it has passed it on.
    fn disown(&self) -> io::Result<()> {
        Err(unable(Ability::Disown))
    }

    /// Ends every isolation, and the gateway's errors. It also succeeds for a store that can have neither.
    fn rejoin(&self) -> io::Result<()>;

    /// Copies the store's data while it runs, with no fault in force. The copy replaces the one before, and serves any
    /// number of restores.
    fn back_up(&self) -> io::Result<()>;

    /// Puts the whole store back to the copy, by the steps of its page in `docs/backends`, and waits until it serves.
    ///
    /// The caller keeps clients away meanwhile. `ttl_max` is the longest TTL in use.
    fn restore(&self, ttl_max: Duration) -> io::Result<()>;

    /// Takes the operator's step after which a restored store has a new id. No client may run.
    fn replace(&self) -> io::Result<()> {
        Err(unable(Ability::Replace))
    }

    /// Writes each server's log to a file in `folder`.
    fn keep_logs(&self, folder: &Path) -> io::Result<()>;
}

/// The server at this place.
pub(super) fn member<T>(all: &[T], server: usize) -> io::Result<&T> {
    all.get(server).ok_or_else(|| no_member(server))
}

pub(super) fn no_member(server: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("the store has no server {server}"))
}

pub(super) fn unable(ability: Ability) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("the store lacks the ability {ability:?}"))
}

/// The testbed's name for this direction.
pub(super) fn traffic(way: Way) -> Traffic {
    match way {
        Way::Out => Traffic::Sent,
        Way::In => Traffic::Received,
        Way::Both => Traffic::Both,
    }
}

/// Names of the form `etcd-1`.
pub(super) fn numbered(stem: &str, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{stem}-{number}")).collect()
}

/// The hosts of a URL.
pub(super) fn hosts(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// The latest backup of a store's data.
#[derive(Debug)]
pub(super) struct Latest<T>(Mutex<Option<T>>);

impl<T> Latest<T> {
    pub(super) fn none() -> Self {
        Self(Mutex::new(None))
    }

    /// Makes a new copy. If that fails, the one before stays.
    pub(super) fn renew(&self, copy: impl FnOnce() -> io::Result<T>) -> io::Result<()> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(copy()?);
        Ok(())
    }

    /// Restores the store with `by`. The copy stays for the next restore.
    pub(super) fn restore(&self, by: impl FnOnce(&T) -> io::Result<()>) -> io::Result<()> {
        let copy = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let none = || io::Error::new(io::ErrorKind::NotFound, "the store was never backed up");
        by(copy.as_ref().ok_or_else(none)?)
    }
}

/// Writes each log to `NAME.log` in `folder`.
pub(super) fn write_logs(
    folder: &Path,
    names: Vec<String>,
    logs: impl IntoIterator<Item = io::Result<String>>,
) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    zip(names, logs).try_for_each(|(name, log)| fs::write(folder.join(name + ".log"), log?))
}
