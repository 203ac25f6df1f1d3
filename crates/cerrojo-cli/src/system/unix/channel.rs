//! A channel between two of this program's processes is a pair of stream sockets.

use std::{
    cell::RefCell,
    fs::File,
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    process::{Child, Command, Stdio},
};

use rustix::{
    cmsg_space,
    io::{Errno, read},
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, Shutdown, recvmsg, send, sendmsg, shutdown,
        sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size},
    },
    stdio,
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::Interest;

use crate::system::lines::{BUFFER_BYTES, CHUNK_BYTES, Lines, encode};

/// One end of a channel, to be opened or to be given to a child. Dropping it tells the other side.
#[derive(Debug)]
pub(crate) struct End(UnixStream);

pub(crate) fn pair() -> io::Result<(End, End)> {
    let (one, other) = UnixStream::pair()?;
    for socket in [&one, &other] {
        set_socket_send_buffer_size(socket, BUFFER_BYTES)?;
        set_socket_recv_buffer_size(socket, BUFFER_BYTES)?;
    }
    Ok((End(one), End(other)))
}

/// Starts this program with one end or two, as its stdin and its stdout.
pub(super) fn spawn_with<const N: usize>(
    mut command: Command,
    ends: [End; N],
) -> io::Result<Child> {
    let mut ends = ends.into_iter().map(|end| Stdio::from(OwnedFd::from(end.0)));
    let mut next = || ends.next().unwrap_or_else(Stdio::null);
    command.stdin(next()).stdout(next()).spawn()
}

/// In a forked child: puts the ends where [`spawn_with`] does.
pub(super) fn inherit([End(first), End(second)]: [End; 2]) -> io::Result<()> {
    stdio::dup2_stdin(first)?;
    Ok(stdio::dup2_stdout(second)?)
}

/// The ends that the parent has given to this process. They are moved away from stdin and stdout, so that nothing inherits them.
pub(crate) fn inherited_ends<const N: usize>() -> io::Result<[End; N]> {
    let take = |stream: BorrowedFd<'_>| stream.try_clone_to_owned().map(|end| End(end.into()));
    let ends = [stdio::stdin(), stdio::stdout()].into_iter().take(N).map(take);
    let ends = ends.collect::<io::Result<Vec<_>>>()?;
    let null = File::options().read(true).write(true).open("/dev/null")?;
    stdio::dup2_stdin(&null)?;
    stdio::dup2_stdout(&null)?;
    ends.try_into().map_err(|_| io::ErrorKind::InvalidInput.into())
}

impl End {
    /// Blocks until a message has come, and returns it with the descriptors that were sent along. `None`: the other side is gone.
    pub(super) fn receive_with_streams<T: DeserializeOwned>(
        &self,
    ) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        let (mut lines, mut streams) = (Lines::default(), Vec::new());
        loop {
            match lines.next() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                message => return Ok(message?.map(|message| (message, streams))),
            }
            let (mut chunk, mut space) =
                ([0; CHUNK_BYTES], [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))]);
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let parts = &mut [IoSliceMut::new(&mut chunk)];
            let length = recvmsg(&self.0, parts, &mut control, RecvFlags::empty())?.bytes;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                    streams.extend(descriptors);
                }
            }
            lines.add(chunk.get(..length).unwrap_or_default());
        }
    }
}

/// An open end, for a process without a runtime. Nothing here blocks.
#[derive(Debug)]
pub(crate) struct Channel<S = UnixStream> {
    socket: S,
    lines: RefCell<Lines>,
}

impl Channel {
    pub(crate) fn new(End(socket): End) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self { socket, lines: RefCell::default() })
    }
}

impl<S: AsFd> Channel<S> {
    /// A full buffer is an error.
    pub(crate) fn send(&self, message: &impl Serialize) -> io::Result<()> {
        let line = encode(message)?;
        self.is_whole(send(&self.socket, &line, SendFlags::empty())?, &line)
    }

    /// No message could follow a part of one, so the other side is told that we are gone.
    fn is_whole(&self, sent: usize, line: &[u8]) -> io::Result<()> {
        if sent == line.len() {
            return Ok(());
        }
        shutdown(&self.socket, Shutdown::Write)?;
        Err(io::ErrorKind::WriteZero.into())
    }

    /// The next message. `None`: the other side is gone. Fails with `WouldBlock` if there is none yet.
    pub(crate) fn try_receive<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        let (mut lines, mut chunk) = (self.lines.borrow_mut(), [0; CHUNK_BYTES]);
        loop {
            match lines.next() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                message => return message,
            }
            let length = match read(&self.socket, &mut chunk) {
                // The other side is gone, and has left a message unread.
                Err(Errno::CONNRESET) => 0,
                read => read?,
            };
            lines.add(chunk.get(..length).unwrap_or_default());
        }
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// An open end, for a process with a runtime.
#[derive(Debug)]
pub(crate) struct AsyncChannel(Channel<tokio::net::UnixStream>);

impl AsyncChannel {
    pub(crate) fn new(end: End) -> io::Result<Self> {
        let Channel { socket, lines } = Channel::new(end)?;
        Ok(Self(Channel { socket: socket.try_into()?, lines }))
    }

    pub(crate) fn send(&self, message: &impl Serialize) -> io::Result<()> {
        self.0.send(message)
    }

    /// Sends to a launcher, which also gets our stdin, stdout and stderr.
    pub(crate) fn send_with_streams(&self, message: &impl Serialize) -> io::Result<()> {
        let line = encode(message)?;
        let streams = [stdio::stdin(), stdio::stdout(), stdio::stderr()];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(&streams)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let sent =
            sendmsg(&self.0.socket, &[IoSlice::new(&line)], &mut control, SendFlags::empty())?;
        self.0.is_whole(sent, &line)
    }

    /// The next message. `None`: the other side is gone. Cancel safe.
    pub(crate) async fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        self.0.socket.async_io(Interest::READABLE, || self.0.try_receive()).await
    }

    /// Tells the other side that we are gone, but still receives.
    pub(crate) fn hang_up(&self) {
        let _ = shutdown(&self.0.socket, Shutdown::Write);
    }
}
