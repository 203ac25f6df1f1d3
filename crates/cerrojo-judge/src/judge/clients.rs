//! Clients that consist of several processes: `web/17` is a part of `web`.

use std::iter;

/// The client itself, and each one that it is a part of.
pub(super) fn wholes(client: &str) -> impl Iterator<Item = &str> {
    iter::successors(Some(client), |part| Some(part.rsplit_once('/')?.0))
}

/// A client is also a part of itself.
pub(super) fn is_part_of(part: &str, whole: &str) -> bool {
    wholes(part).any(|it| it == whole)
}
