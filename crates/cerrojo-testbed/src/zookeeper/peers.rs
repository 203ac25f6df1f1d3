//! How the members of an ensemble reach each other.

use std::{io, time::Duration};

use super::builder::ZooKeeperBuilder;
use crate::{
    links::{Links, pairs},
    port::Port,
    proxy::{Proxy, Reception},
};

/// A follower may call before its new leader listens. It would retry a refusal, but not a connection that a proxy has taken.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);

/// The ports at which a member listens to the others.
#[derive(Debug)]
pub(super) struct Peer {
    quorum: Port,
    election: Port,
}

impl Peer {
    pub(super) fn reserve() -> io::Result<Self> {
        Ok(Self { quorum: Port::reserve()?, election: Port::reserve()? })
    }
}

/// A member's id, by its place.
pub(super) fn id(at: usize) -> usize {
    at + 1
}

/// Tells a member where all members listen.
pub(super) fn introduce(member: &ZooKeeperBuilder, peers: &[Peer]) -> ZooKeeperBuilder {
    peers.iter().enumerate().fold(member.clone(), |member, (at, peer)| {
        pointed(member, at, peer.quorum.number(), peer.election.number())
    })
}

/// Starts proxies between all members, and points each member to its own.
pub(super) fn link(members: &mut [ZooKeeperBuilder], peers: &[Peer]) -> io::Result<Links> {
    let mut links = Links::default();
    for ((from, _), (to, peer)) in pairs(peers) {
        let patient = Reception { patience: LEADER_PATIENCE, ..Reception::default() };
        let quorum = Proxy::between_members(peer.quorum.number(), patient)?;
        let election = Proxy::between_members(peer.election.number(), at_election(from, to))?;
        if let Some(member) = members.get_mut(from) {
            *member = pointed(member.clone(), to, quorum.port(), election.port());
        }
        links.add(from, to, quorum);
        links.add(from, to, election);
    }
    Ok(links)
}

/// A member hangs up on a smaller id and calls back at the address that the caller names, which would pass by the proxies.
/// So the proxy speaks first, in the old protocol: the caller's id, and no address.
fn at_election(from: usize, to: usize) -> Reception {
    let caller = u64::try_from(id(from)).ok().filter(|_| from < to);
    let greeting = caller.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default();
    Reception { greeting, ..Reception::default() }
}

fn pointed(member: ZooKeeperBuilder, at: usize, quorum: u16, election: u16) -> ZooKeeperBuilder {
    member.option(&format!("server.{}", id(at)), &format!("127.0.0.1:{quorum}:{election}"))
}
