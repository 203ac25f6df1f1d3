//! The form of the one line in each of a fence's files.

use crate::StoreId;

/// How the state of a fence begins; what follows is the version of its form.
pub(super) const MAGIC: &str = "cerrojo-fence ";

/// How a fenced object begins.
pub(super) const OBJECT_MAGIC: &[u8] = b"{\"cerrojo_fence\":";

/// A line of a fence's file, with its checksum.
pub(super) fn line_of(store: Option<StoreId>, numbers: &str) -> String {
    let store = store.map_or_else(|| "none".to_owned(), |store| store.to_string());
    let line = format!("{MAGIC}1 store {store} {numbers}");
    format!("{line} crc32 {:08x}\n", crc32fast::hash(line.as_bytes()))
}

/// The store and the numbers of such a line, unchecked.
pub(super) fn values_of(line: &str) -> Option<(Option<StoreId>, impl Iterator<Item = u64>)> {
    let mut words = line.split(' ').skip(3).step_by(2);
    let store = match words.next()? {
        "none" => None,
        id => Some(id.parse().ok()?),
    };
    Some((store, words.map_while(|word| word.parse().ok())))
}
