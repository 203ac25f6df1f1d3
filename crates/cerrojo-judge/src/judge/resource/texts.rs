//! Small names for the values of a resource, so that the search need not copy or compare text.
//!
//! A value matters only as the start of a text that some access expects. All other values are alike. That saves the search
//! from trying each order of appends that nobody reads.

/// The texts that accesses expect, sorted.
pub(super) struct Texts<'a>(Vec<&'a [u8]>);

/// A value, named by the texts that start with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Prefix {
    first: usize,
    count: usize,
    bytes: usize,
}

impl<'a> Texts<'a> {
    pub(super) fn of(expected: impl Iterator<Item = &'a str>) -> Self {
        let mut texts: Vec<_> = expected.map(str::as_bytes).collect();
        texts.sort_unstable();
        texts.dedup();
        Self(texts)
    }

    /// An expected text shares its name with no other value.
    pub(super) fn name(&self, value: &str) -> Prefix {
        self.append(Prefix { first: 0, count: self.0.len(), bytes: 0 }, value)
    }

    pub(super) fn append(&self, Prefix { first, count, bytes }: Prefix, text: &str) -> Prefix {
        let rest = |whole: &&'a [u8]| whole.get(bytes..).unwrap_or_default();
        let texts = self.0.get(first..first + count).unwrap_or_default();
        let before = texts.partition_point(|whole| rest(whole) < text.as_bytes());
        let from_there = texts.split_at(before).1;
        match from_there.partition_point(|whole| rest(whole).starts_with(text.as_bytes())) {
            0 => Prefix::default(),
            count => Prefix { first: first + before, count, bytes: bytes + text.len() },
        }
    }
}
