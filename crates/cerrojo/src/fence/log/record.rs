//! The records of a log: their format, and the scan that finds the last whole one.
//!
//! What follows that record is *torn* if one unanswered append can have left it: zeros, the start of a header, or a header with too
//! few bytes. Anything else is damage, including a record of full length with a wrong checksum. In a copy of the log without its
//! side files, a last record that somebody has shortened looks torn too.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

use crate::{
    StoreId,
    fence::{
        PresentedToken,
        format::{RECORD_MAGIC, is_line},
        state::{Access, State},
    },
};

/// No header is longer.
const HEADER_MAX_BYTES: u64 = 128;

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

/// Each reason ends with what to do.
macro_rules! reason {
    ($what:literal) => {
        concat!(
            $what,
            ". Restore the log. Or stop all holders, rename it, and keep its .fence file: the next append then starts a new log"
        )
    };
}

pub(super) const CHANGED: &str = reason!("a record was changed or has moved");
const CUT: &str = reason!("a record that was whole has lost its end");
const LINE_ENDS: &str = reason!("its line ends were changed to CR LF");
const FOREIGN: &str = reason!("it is not a fenced log, or another program has changed it");

/// Where a log is damaged. All records before that place are whole.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// How many whole records come first.
    pub whole_records: u64,
    /// The line in which the damage begins, counted from 1.
    pub line: u64,
    /// How many bytes the whole records take.
    pub offset_bytes: u64,
    /// What is wrong, and what to do.
    pub why: &'static str,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { whole_records, line, offset_bytes, why } = self;
        write!(f, "at record {} (line {line}, byte {offset_bytes}): {why}", whole_records + 1)
    }
}

/// The whole records that a scan has read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Whole {
    pub(super) count: u64,
    /// Where the last one begins.
    pub(super) last: u64,
    pub(super) end: u64,
    /// What the last one says of the fence.
    pub(super) state: State,
}

/// What follows the whole records.
pub(super) enum Rest {
    Nothing,
    /// The start of one append, perhaps with zeros after it.
    Torn(Vec<u8>),
    /// The file is the state of a fence.
    State,
    Damaged(&'static str),
}

/// What the files beside a log say of it.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    /// Appends up to here have been answered, so none of them is torn.
    pub(super) answered_end: u64,
    /// The first append makes the state before it writes.
    pub(super) has_state: bool,
}

pub(super) fn open_at(path: &Path, at: u64) -> io::Result<BufReader<File>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(at))?;
    Ok(BufReader::new(file))
}

impl Whole {
    /// Reads whole records from `at`, for as long as there are any.
    pub(super) fn scan(path: &Path, at: u64, file_end: u64) -> io::Result<Self> {
        let mut whole = Self { last: at, end: at, ..Self::default() };
        if at >= file_end {
            return Ok(whole);
        }
        let mut reader = open_at(path, at)?;
        while let Some((record, end)) = Record::read(&mut reader, whole.end, file_end)? {
            let state = Access::new(record.token, record.store).into();
            whole = Self { count: whole.count + 1, last: whole.end, end, state };
        }
        Ok(whole)
    }

    pub(super) fn rest(&self, path: &Path, file_end: u64, known: Evidence) -> io::Result<Rest> {
        if self.end >= file_end {
            return Ok(Rest::Nothing);
        }
        let (mut reader, mut rest) = (open_at(path, self.end)?, Vec::new());
        reader.by_ref().take(HEADER_MAX_BYTES).read_until(b'\n', &mut rest)?;
        if self.end == 0 && is_line(&rest) {
            return Ok(Rest::State);
        }
        let header = without_zeros(&rest);
        let may_be_ours = self.end > 0 || !header.is_empty() || known.has_state;
        if header.starts_with(RECORD_MAGIC.as_bytes()) && header.ends_with(b"\r\n") {
            return Ok(Rest::Damaged(LINE_ENDS));
        } else if !may_be_ours || !begins_a_header(header) {
            return Ok(Rest::Damaged(FOREIGN));
        }
        let header_bytes = header.len();
        reader.read_to_end(&mut rest)?;
        Ok(match is_torn(&rest, header_bytes) {
            false => Rest::Damaged(CHANGED),
            true if self.end < known.answered_end => Rest::Damaged(CUT),
            true => Rest::Torn(rest),
        })
    }

    /// The scan must have begun at the start of the log.
    pub(super) fn damage(&self, path: &Path, why: &'static str) -> io::Result<Damage> {
        let mut lines = open_at(path, 0)?.take(self.end).split(b'\n');
        let line = lines.try_fold(1, |line, read| read.map(|_| line + 1))?;
        Ok(Damage { whole_records: self.count, line, offset_bytes: self.end, why })
    }
}

/// A power loss can leave zeros where an append had made the file longer.
fn without_zeros(bytes: &[u8]) -> &[u8] {
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    bytes.get(..end).unwrap_or_default()
}

fn begins_a_header(line: &[u8]) -> bool {
    let is_of_words = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b' ' | b'\n');
    line.iter().zip(RECORD_MAGIC.as_bytes()).all(|(seen, ours)| seen == ours)
        && line.iter().skip(RECORD_MAGIC.len()).all(is_of_words)
}

/// Whether `rest` is less than one record, and nothing else.
fn is_torn(rest: &[u8], header_bytes: usize) -> bool {
    let (header, contents) = without_zeros(rest).split_at(header_bytes);
    if !header.ends_with(b"\n") {
        return contents.is_empty();
    }
    let Some(Header { length_bytes, .. }) = Header::parse(header) else { return false };
    let is_short = (contents.len() as u64) < length_bytes;
    let has_zero_for_newline = contents.len() as u64 == length_bytes && rest.ends_with(&[0]);
    // A length that was edited would take in the records behind it.
    let mut tails = (0..contents.len()).filter_map(|at| contents.get(at..));
    (is_short || has_zero_for_newline) && !tails.any(|tail| Header::parse(tail).is_some())
}
