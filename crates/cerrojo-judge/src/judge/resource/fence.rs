//! Finds the accesses that a fence would have refused.

use super::access::Access;
use crate::judge::verdict::{Finding, Rule};

/// For accesses that came one after the other.
pub(super) fn fallen_in_sequence(accesses: &[Access<'_>]) -> Vec<Finding> {
    let mut greatest = Greatest::default();
    let check = |access| {
        let finding = greatest.check(access);
        greatest.raise(access);
        finding
    };
    accesses.iter().filter_map(check).collect()
}

/// For accesses that overlap: each is compared with those that were answered before it was asked.
pub(super) fn fallen_in_real_time(accesses: &[Access<'_>]) -> Vec<Finding> {
    let known = || accesses.iter().filter(|access| access.until_ns.is_some());
    let mut by_end: Vec<_> = known().collect();
    by_end.sort_by_key(|access| access.until_ns);
    let mut by_end = by_end.into_iter().peekable();
    let mut greatest = Greatest::default();
    let check = |access: &Access<'_>| {
        while let Some(ended) = by_end.next_if(|other| other.until_ns < Some(access.asked_ns())) {
            greatest.raise(ended);
        }
        greatest.check(access)
    };
    known().filter_map(check).collect()
}

/// The greatest tokens so far, each with the last access that presented it.
#[derive(Default)]
struct Greatest<'a> {
    of_all: Option<(u64, &'a Access<'a>)>,
    /// Without the reads that need no order among themselves.
    of_writes: Option<(u64, &'a Access<'a>)>,
}

impl<'a> Greatest<'a> {
    fn raise(&mut self, access: &'a Access<'a>) {
        let of_writes = (!access.is_shared).then_some(&mut self.of_writes);
        for greatest in [&mut self.of_all].into_iter().chain(of_writes) {
            if access.token >= greatest.map(|(token, _)| token) {
                *greatest = access.token.map(|token| (token, access));
            }
        }
    }

    fn check(&self, access: &Access<'_>) -> Option<Finding> {
        let (greatest, earlier) = if access.is_shared { self.of_writes } else { self.of_all }?;
        let token = access.token.filter(|token| *token < greatest)?;
        let (late, first) = (access.told(), earlier.told());
        let text = format!("{late} with token {token}, after {first} with token {greatest}");
        Some(access.finding(Rule::TokenFell, Some(earlier), text))
    }
}
