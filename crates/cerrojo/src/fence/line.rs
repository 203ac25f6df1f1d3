//! The form of the one line in each of a fence's files.

use crate::StoreId;

/// How the state of a fence begins; what follows is the version of its form.
pub(super) const MAGIC: &str = "cerrojo-fence ";

/// How a fenced object begins.
pub(super) const OBJECT_MAGIC: &[u8] = b"{\"cerrojo_fence\":";

/// How each record of a log begins.
pub(super) const RECORD_MAGIC: &str = "cerrojo-record ";

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A line of a fence's file that says `text`, with its checksum.
pub(super) fn sealed(text: &str) -> String {
    let line = format!("{MAGIC}1 {text}");
    format!("{line} crc32 {:08x}\n", crc32fast::hash(line.as_bytes()))
}

/// The text of a line that [`sealed`] made, if its checksum is right. Any line end and a byte-order mark are accepted.
pub(super) fn unsealed(file: &[u8]) -> Option<&str> {
    let line = str::from_utf8(without_mark(file)).ok()?.trim_ascii_end();
    let (text, _) = line.strip_prefix(MAGIC)?.strip_prefix("1 ")?.rsplit_once(" crc32 ")?;
    (sealed(text).trim_ascii_end() == line).then_some(text)
}

/// Whether this is a line of a fence's file, whole or damaged.
pub(super) fn is_line(file: &[u8]) -> bool {
    without_mark(file).starts_with(MAGIC.as_bytes())
}

/// The file without its byte-order mark, if it has one.
pub(super) fn without_mark(file: &[u8]) -> &[u8] {
    file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(file)
}

/// A line with a store, and then numbers.
pub(super) fn line_of(store: Option<StoreId>, numbers: &str) -> String {
    let store = store.map_or_else(|| "none".to_owned(), |store| store.to_string());
    sealed(&format!("store {store} {numbers}"))
}

/// The store and the numbers of a line that [`line_of`] made. The numbers must have these names.
pub(super) fn values_of<const N: usize>(
    file: &[u8],
    names: [&str; N],
) -> Option<(Option<StoreId>, [u64; N])> {
    let (store, numbers) = unsealed(file)?.strip_prefix("store ")?.split_once(' ')?;
    let store = if store == "none" { None } else { Some(store.parse().ok()?) };
    Some((store, numbers_of(numbers, names)?))
}

/// Reads `NAME NUMBER NAME NUMBER`, with exactly these names.
pub(super) fn numbers_of<const N: usize>(text: &str, names: [&str; N]) -> Option<[u64; N]> {
    let (mut words, mut numbers) = (text.split(' '), [0; N]);
    for (name, number) in names.into_iter().zip(&mut numbers) {
        words.next().filter(|word| *word == name)?;
        *number = words.next()?.parse().ok()?;
    }
    words.next().is_none().then_some(numbers)
}
