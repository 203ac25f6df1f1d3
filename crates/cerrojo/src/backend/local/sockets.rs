//! The sockets by which one process wakes the waiters of another.

use std::{
    collections::HashMap,
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::{fs::PermissionsExt, net::UnixDatagram},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{error::LocalError, folder::Folder};
use crate::{LockName, OwnerId};

/// How many owner ids fit one message.
pub(super) const OWNERS_MAX: usize = 256;

/// The id of one open store that has waiters; also its socket's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PeerId([u8; 16]);

impl PeerId {
    pub(super) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    pub(super) fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    fn file_name(&self) -> String {
        OwnerId::from_bytes(self.0).to_hex()
    }
}

/// The folder of sockets, held open: a path by its descriptor is short, whatever the folder's own path.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) folder: PathBuf,
    opened: File,
}

impl Sockets {
    pub(super) fn open(folder: &Folder) -> Result<Self, LocalError> {
        let folder = folder.wake();
        match File::open(&folder) {
            Ok(opened) => Ok(Self { folder, opened }),
            Err(error) => Err(LocalError::Io { what: "open", path: folder, error }),
        }
    }

    fn path(&self, peer: PeerId) -> PathBuf {
        let descriptor = self.opened.as_raw_fd();
        Path::new("/proc/self/fd").join(descriptor.to_string()).join(peer.file_name())
    }

    /// The socket does not block.
    pub(super) fn bind(&self, peer: PeerId) -> Result<UnixDatagram, LocalError> {
        let path = self.path(peer);
        let bound = UnixDatagram::bind(&path).and_then(|socket| {
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        });
        bound.map_err(LocalError::io("create a socket in", &self.folder))
    }

    pub(super) fn has(&self, peer: PeerId) -> bool {
        self.path(peer).exists()
    }

    pub(super) fn remove(&self, peer: PeerId) {
        if let Err(error) = fs::remove_file(self.path(peer))
            && error.kind() != io::ErrorKind::NotFound
        {
            tell!(debug, %error, "the socket of a dead process could not be removed");
        }
    }
}

/// Sends wake-ups.
#[derive(Debug)]
pub(super) struct Waker {
    sockets: Arc<Sockets>,
    socket: UnixDatagram,
}

impl Waker {
    pub(super) fn new(sockets: Arc<Sockets>) -> Result<Self, LocalError> {
        let socket = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            Ok(socket)
        });
        let socket = socket.map_err(LocalError::io("create a socket for", &sockets.folder))?;
        Ok(Self { sockets, socket })
    }

    /// Sends the wake-ups. Returns the processes that cannot be reached, which have gone.
    pub(super) fn wake(&self, wakes: &[Wake]) -> Vec<PeerId> {
        let mut by_peer: HashMap<PeerId, Vec<u8>> = HashMap::new();
        for wake in wakes {
            by_peer.entry(wake.peer).or_default().extend_from_slice(wake.owner.as_bytes());
        }
        by_peer
            .into_iter()
            .filter(|(peer, owners)| !self.reaches(*peer, owners))
            .map(|(peer, _)| peer)
            .collect()
    }

    /// Removes the socket of a process that is gone.
    pub(super) fn remove(&self, peer: PeerId) {
        self.sockets.remove(peer);
    }

    fn reaches(&self, peer: PeerId, owners: &[u8]) -> bool {
        let path = self.sockets.path(peer);
        owners.chunks(16 * OWNERS_MAX).all(|message| match self.socket.send_to(message, &path) {
            Err(error) => {
                !matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
            }
            // A process with a full socket buffer also counts as reached: its tick reads the tables.
            Ok(_) => true,
        })
    }
}

/// A waiter that may enter now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wake {
    pub(super) peer: PeerId,
    pub(super) owner: OwnerId,
    pub(super) name: LockName,
}
