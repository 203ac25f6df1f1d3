//! Where the fence of a key is.

/// The key that holds the fence of `key`: `cerrojo-fence:{KEY}`, or `cerrojo-fence:tagged:KEY` if `key` has a hash tag.
///
/// The key and its fence are in one slot of a cluster, unless `key` is empty, or contains `}` without having a hash tag.
///
/// Each key has a fence, and not each hash tag, because one tag often covers data under many locks.
#[must_use]
pub fn fence_key(key: &[u8]) -> Vec<u8> {
    if has_hash_tag(key) {
        [b"cerrojo-fence:tagged:", key].concat()
    } else {
        [b"cerrojo-fence:{", key, b"}"].concat()
    }
}

/// Whether there is something between the first `{` and the next `}`.
fn has_hash_tag(key: &[u8]) -> bool {
    let mut after_brace = key.iter().skip_while(|byte| **byte != b'{').skip(1);
    after_brace.position(|byte| *byte == b'}').is_some_and(|length| length > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_keeps_the_hash_tag_of_its_key_or_makes_the_key_one() {
        for (key, fence) in [
            ("a", "cerrojo-fence:{a}"),
            ("{a}", "cerrojo-fence:tagged:{a}"),
            ("}x{a}:y", "cerrojo-fence:tagged:}x{a}:y"),
            ("a{b", "cerrojo-fence:{a{b}"),
            ("a{}{b}", "cerrojo-fence:{a{}{b}}"),
        ] {
            assert_eq!(fence_key(key.as_bytes()), fence.as_bytes());
        }
    }
}
