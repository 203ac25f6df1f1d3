//! The network between the members of a cluster.

use std::io;

use crate::proxy::{Direction, Proxy};

/// Which traffic between a member and its peers is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// What the member sends.
    Sent,
    /// What the member receives.
    Received,
    /// Both.
    Both,
}

/// The proxy for the connections that one member makes to one port of another.
#[derive(Debug)]
struct Link {
    from: usize,
    to: usize,
    proxy: Proxy,
}

/// All links of a cluster; none where its members reach each other directly.
#[derive(Debug, Default)]
pub(crate) struct Links(Vec<Link>);

impl Links {
    pub(crate) fn add(&mut self, from: usize, to: usize, proxy: Proxy) {
        self.0.push(Link { from, to, proxy });
    }

    pub(crate) fn isolate(&self, member: usize, traffic: Traffic) -> io::Result<()> {
        if !self.0.iter().any(|link| link.from == member) {
            let text = format!("the cluster has no proxies for a member {member}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.0.iter().try_for_each(|link| link.isolate(member, traffic))
    }

    pub(crate) fn rejoin(&self) -> io::Result<()> {
        self.0.iter().try_for_each(|link| link.proxy.heal())
    }

    /// Ends all connections and faults. What was held back is lost, so that no message from before a restore arrives after it.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.0.iter().try_for_each(|link| link.proxy.reset())?;
        self.rejoin()
    }
}

impl Link {
    fn isolate(&self, member: usize, traffic: Traffic) -> io::Result<()> {
        let (sent, received) = match member {
            _ if member == self.from => (Direction::ToServer, Direction::ToClient),
            _ if member == self.to => (Direction::ToClient, Direction::ToServer),
            _ => return Ok(()),
        };
        match traffic {
            Traffic::Sent => self.proxy.hold(sent),
            Traffic::Received => self.proxy.hold(received),
            Traffic::Both => self.proxy.hold(sent).and_then(|()| self.proxy.hold(received)),
        }
    }
}

/// Each ordered pair of different members.
pub(crate) fn pairs<T>(members: &[T]) -> impl Iterator<Item = ((usize, &T), (usize, &T))> {
    let all = || members.iter().enumerate();
    all().flat_map(move |from| all().filter(move |to| to.0 != from.0).map(move |to| (from, to)))
}
