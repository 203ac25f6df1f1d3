//! The messages between runner, guardian and launcher: one JSON packet each.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use cerrojo::Instant;
use rustix::{
    cmsg_space,
    io::Errno,
    net::{
        AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recv, recvmsg, sendmsg,
        socketpair,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::args::OnLost;

/// The longest packet. It has room for a store's URL and [`NAMES_MAX`](crate::names::NAMES_MAX) names of the greatest length,
/// and fits into a socket's default buffer.
const PACKET_MAX: usize = 126 * 1024;

/// A message from the runner to the guardian.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    /// The lock is held. From now on the guardian is responsible for terminating the command.
    Assign(Assignment),
    /// The new end of the validity. For a lease that pauses during a suspend, also the machine's total suspend time so
    /// far.
    Renewed { valid_until_ns: u64, suspended_ns: Option<u64> },
    /// The lease is lost.
    Lost,
    /// A signal for the command's group.
    Signal(i32),
    /// The command is gone, and the lease is released or detached. There is nothing to release.
    Settled,
    /// The command is gone. The guardian must release the lease in the background, not before this instant.
    Release { at_ns: u64 },
}

/// A message from the guardian to the runner.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The launcher is running as the leader of this process group.
    Started { group: i32 },
    /// The command was stopped by this signal.
    Stopped { signal: i32 },
    /// The command ended by itself, with this `wait` status.
    Ended { status: i32 },
    /// The guardian has terminated the command and its descendants because of the lease.
    Terminated,
}

/// Each lock's name and owner id, in the order in which they were taken.
pub(super) type Locks = Vec<(String, [u8; 16])>;

/// All that the guardian needs to terminate the command and to release its locks. With several locks, the earliest end
/// of a validity counts.
///
/// This is sent over the socket, because other processes can read a command line or an environment.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) store: String,
    pub(crate) locks: Locks,
    pub(crate) valid_until_ns: u64,
    pub(crate) ttl_ns: u64,
    pub(crate) grace_ns: u64,
    pub(crate) on_lost: OnLost,
}

impl Assignment {
    /// The last validity that the guardian has received.
    pub(crate) fn valid_until(&self) -> Instant {
        Instant::from_nanos(self.valid_until_ns)
    }
}

/// The runner's message to the launcher, sent together with the command's stdin, stdout and stderr.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    /// Variables to set, or to remove if the value is `None`.
    pub(crate) environment: Vec<(String, Option<String>)>,
}

/// Why the launcher could not become the command.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ExecFailed {
    pub(super) errno: i32,
}

/// A socket pair that keeps packet boundaries and reports the end of the peer.
pub(super) fn sockets() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Sends without blocking. A full buffer is an error.
pub(super) fn send(socket: impl AsFd, message: &impl Serialize) -> io::Result<()> {
    let packet = encode(message)?;
    rustix::net::send(socket, &packet, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
    Ok(())
}

/// Sends together with descriptors.
pub(super) fn send_with(
    socket: impl AsFd,
    message: &impl Serialize,
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let packet = encode(message)?;
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    sendmsg(socket, &[IoSlice::new(&packet)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// The next message; none: the other end is gone.
pub(super) fn receive<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<Option<T>> {
    let mut packet = vec![0; PACKET_MAX];
    let mut receive = || recv(&socket, packet.as_mut_slice(), RecvFlags::empty());
    let (_, length) = match receive() {
        // The peer is gone and left a message unread. This error comes once, before the peer's last messages.
        Err(Errno::CONNRESET) => receive()?,
        received => received?,
    };
    decode(packet.get(..length))
}

/// The next message with its descriptors; none: the other end is gone.
pub(super) fn receive_with<T: DeserializeOwned>(
    socket: impl AsFd,
) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
    let mut packet = vec![0; PACKET_MAX];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let parts = &mut [IoSliceMut::new(&mut packet)];
    let length = recvmsg(socket, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
    let descriptors = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors),
        _ => None,
    });
    let descriptors = descriptors.flatten().collect();
    Ok(decode(packet.get(..length))?.map(|message| (message, descriptors)))
}

fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let packet = serde_json::to_vec(message)?;
    match packet.len() <= PACKET_MAX {
        true => Ok(packet),
        false => Err(io::ErrorKind::ArgumentListTooLong.into()),
    }
}

fn decode<T: DeserializeOwned>(packet: Option<&[u8]>) -> io::Result<Option<T>> {
    match packet {
        Some([]) => Ok(None),
        Some(packet) => Ok(Some(serde_json::from_slice(packet)?)),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn packets_stay_apart_and_a_closed_end_reads_as_ended() {
        let (ours, theirs) = sockets().unwrap();
        send(&ours, &Order::Signal(15)).unwrap();
        send(&ours, &Order::Lost).unwrap();
        drop(ours);
        assert!(matches!(receive(&theirs), Ok(Some(Order::Signal(15)))));
        assert!(matches!(receive(&theirs), Ok(Some(Order::Lost))));
        assert!(matches!(receive::<Order>(&theirs), Ok(None)));
    }

    #[test]
    fn a_peers_last_message_arrives_even_if_it_left_one_unread() {
        let (ours, theirs) = sockets().unwrap();
        send(&ours, &Order::Signal(15)).unwrap();
        send(&theirs, &Report::Ended { status: 15 }).unwrap();
        drop(theirs);
        assert!(matches!(receive(&ours), Ok(Some(Report::Ended { status: 15 }))));
        assert!(matches!(receive::<Report>(&ours), Ok(None)));
    }

    #[test]
    fn descriptors_arrive_in_order_and_are_closed_by_exec() {
        let (ours, theirs) = sockets().unwrap();
        let (reader, writer) = std::io::pipe().unwrap();
        let start = Start { environment: vec![("CERROJO_LOCK".to_owned(), Some("x".to_owned()))] };
        send_with(&ours, &start, &[reader.as_fd(), writer.as_fd(), writer.as_fd()]).unwrap();
        drop((reader, writer));
        let (_, mut descriptors) = receive_with::<Start>(&theirs).unwrap().unwrap();
        assert_eq!(descriptors.len(), 3);
        for descriptor in &descriptors {
            let flags = rustix::io::fcntl_getfd(descriptor).unwrap();
            assert!(flags.contains(rustix::io::FdFlags::CLOEXEC));
        }
        rustix::io::write(descriptors.pop().unwrap(), b"through").unwrap();
        let mut reader = std::io::PipeReader::from(descriptors.swap_remove(0));
        drop(descriptors);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "through");
    }

    #[test]
    fn a_packet_that_is_too_long_is_refused_at_both_ends() {
        let (ours, theirs) = sockets().unwrap();
        assert!(send(&ours, &" ".repeat(PACKET_MAX)).is_err());
        rustix::net::send(&ours, &vec![b' '; PACKET_MAX + 1], SendFlags::empty()).unwrap();
        assert!(receive::<Order>(&theirs).is_err());
    }
}
