//! Sessions as another client sees them.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

/// The secret from which the server makes passwords, beside a session's number. It is the same in every ZooKeeper.
const SECRET: u64 = 0xB341_5C00;

/// The request that ends a session.
const CLOSE: i32 = -11;

/// Takes a session over at the server of this stream, as a client that moves there does, and ends it. False: there was none.
pub(super) fn close(stream: &mut TcpStream, id: u64) -> io::Result<bool> {
    let timeout_ms = 10_000_i32;
    let mut connect = [[0; 4], [0; 4], [0; 4], timeout_ms.to_be_bytes()].concat();
    connect.extend(id.to_be_bytes());
    connect.extend(16_i32.to_be_bytes());
    connect.extend(password(id));
    connect.push(0);
    // Both requests go in one write, since the session's own client may take it back at any time.
    let close = [1_i32.to_be_bytes(), CLOSE.to_be_bytes()].concat();
    stream.write_all(&[message(&connect)?, message(&close)?].concat())?;
    // A length, a version, and the time that the session is given: none if it is not there.
    let mut answer = [0; 12];
    stream.read_exact(&mut answer)?;
    Ok(!answer.ends_with(&[0; 4]))
}

/// Opens a session at the server of this stream, and ends it.
pub(super) fn open_and_close(stream: &mut TcpStream) -> io::Result<()> {
    // No session yet, so the password does not count.
    let was_opened = close(stream, 0)?;
    was_opened.then_some(()).ok_or_else(|| io::Error::other("the server opened no session"))
}

/// The bytes, preceded by their length.
fn message(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), bytes].concat())
}

/// The first 16 bytes of Java's `Random` with this seed.
fn password(id: u64) -> Vec<u8> {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;
    let mut seed = (id ^ SECRET ^ MULTIPLIER) & MASK;
    let mut next = || {
        seed = seed.wrapping_mul(MULTIPLIER).wrapping_add(0xB) & MASK;
        // The upper 32 of its 48 bits, the lowest byte first.
        let [first, second, third, fourth, ..] = (seed >> 16).to_le_bytes();
        [first, second, third, fourth]
    };
    [next(), next(), next(), next()].concat()
}

/// The sessions that have ephemeral nodes, and the paths of these, as the command `dump` tells.
pub(super) fn ephemerals(dump: &str) -> Vec<(u64, String)> {
    let mut found = Vec::new();
    let mut session = None;
    for line in dump.lines() {
        match (line.strip_prefix('\t'), session) {
            (Some(path), Some(session)) if path.starts_with('/') => {
                found.push((session, path.to_owned()));
            }
            _ => session = number(line),
        }
    }
    found
}

fn number(line: &str) -> Option<u64> {
    u64::from_str_radix(line.strip_prefix("0x")?.strip_suffix(':')?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_told_by_session() {
        let dump = "SessionTracker dump:\n0 expire at Thu Jan 01\nephemeral nodes dump:\n\
            Sessions with Ephemerals (2):\n0x1a:\n\t/x/a\n\t/x/b\n0xffffffffffffffff:\n\t/y\n\
            Connections dump:\nConnections Sets (0)/(0):\n";
        let found = ephemerals(dump);
        let expected = [(0x1a, "/x/a"), (0x1a, "/x/b"), (u64::MAX, "/y")];
        assert_eq!(found, expected.map(|(session, path)| (session, path.to_owned())));
    }
}
