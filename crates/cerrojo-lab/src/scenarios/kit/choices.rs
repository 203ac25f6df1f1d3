//! What the seed chooses.

/// The digits of a seed, each in the base that its choice needs. So seeds that follow each other choose differently, and 0
/// always chooses the first.
#[derive(Debug)]
pub(crate) struct Choices(pub(super) u64);

impl Choices {
    /// A number below `count`; 0 if there is none.
    pub(crate) fn below(&mut self, count: usize) -> usize {
        let count = u64::try_from(count).unwrap_or(u64::MAX).max(1);
        let digit = self.0 % count;
        self.0 /= count;
        usize::try_from(digit).unwrap_or_default()
    }

    /// The numbers below `count`, in some order.
    pub(crate) fn order(&mut self, count: usize) -> Vec<usize> {
        let mut left: Vec<_> = (0..count).collect();
        (0..count).map(|_| left.remove(self.below(left.len()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn seed_zero_keeps_the_order_and_other_seeds_reach_every_order() {
        assert_eq!(Choices(0).order(5), [0, 1, 2, 3, 4]);
        let orders: HashSet<_> = (0..120).map(|seed| Choices(seed).order(5)).collect();
        assert_eq!(orders.len(), 120);
    }
}
