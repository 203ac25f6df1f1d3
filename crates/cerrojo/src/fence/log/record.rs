//! The form of one record.

use std::io::{self, BufRead, Read};

use crate::{
    StoreId,
    fence::{PresentedToken, line::RECORD_MAGIC},
};

/// No header is longer.
pub(super) const HEADER_MAX_BYTES: u64 = 128;

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Under which grant it was appended.
    pub token: PresentedToken,
    /// The store of that grant.
    pub store: StoreId,
    /// The record's contents.
    pub bytes: Vec<u8>,
}

/// What the first line of a record says.
pub(super) struct Header {
    pub(super) token: PresentedToken,
    pub(super) store: StoreId,
    pub(super) length_bytes: u64,
}

impl Header {
    /// Reads the start of `bytes`, and checks no sum.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let words = bytes.strip_prefix(RECORD_MAGIC.as_bytes())?.split(|byte| *byte == b' ');
        let mut words = words.map_while(|word| str::from_utf8(word).ok());
        Some(Self {
            token: words.next()?.parse().ok()?,
            store: words.next()?.parse().ok()?,
            length_bytes: words.next()?.parse().ok()?,
        })
    }
}

impl Record {
    /// The record at `at`, and where it ends; nothing if there is no whole record before `file_end`.
    ///
    /// An editor may have removed the file's last newline. The record then ends one byte after the file.
    pub(super) fn read(
        reader: &mut impl BufRead,
        at: u64,
        file_end: u64,
    ) -> io::Result<Option<(Self, u64)>> {
        let mut line = Vec::new();
        reader.take(HEADER_MAX_BYTES).read_until(b'\n', &mut line)?;
        let Some(Header { token, store, length_bytes }) = Header::parse(&line) else {
            return Ok(None);
        };
        let newline_at = at.saturating_add(line.len() as u64).saturating_add(length_bytes);
        if newline_at > file_end {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        reader.take(length_bytes).read_to_end(&mut bytes)?;
        let newline = reader.bytes().next().transpose()?;
        let record = Self { token, store, bytes };
        let is_whole =
            newline.is_none_or(|byte| byte == b'\n') && record.header(at).as_bytes() == line;
        Ok(is_whole.then_some((record, newline_at + 1)))
    }

    pub(super) fn framed(&self, at: u64) -> Vec<u8> {
        [self.header(at).as_bytes(), &self.bytes, b"\n"].concat()
    }

    /// The checksum covers the record's position, so that a record inside another record's contents is not valid.
    fn header(&self, at: u64) -> String {
        let words = format!("{RECORD_MAGIC}{} {} {}", self.token, self.store, self.bytes.len());
        let mut sum = crc32fast::Hasher::new();
        sum.update(&at.to_le_bytes());
        sum.update(words.as_bytes());
        sum.update(&self.bytes);
        format!("{words} {:08x}\n", sum.finalize())
    }
}
