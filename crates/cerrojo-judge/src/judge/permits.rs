//! Counts the permits that are certainly taken at one time.

use std::collections::{BTreeMap, BTreeSet};

use cerrojo::Permits;

use super::{Finding, Rule};
use crate::history::Nanos;

/// A finding cites no more of the other holders than this.
const CITED_MAX: usize = 8;

/// A time in which somebody certainly has permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken<'a, K> {
    /// Those with the same key count once.
    pub(super) key: K,
    pub(super) permits: Permits,
    pub(super) at_ns: Nanos,
    pub(super) until_ns: Nanos,
    pub(super) client: &'a str,
    pub(super) line: Option<usize>,
}

/// One finding for each holder that brings the permits of the lock `name` above their number. `all` are by time.
pub(super) fn excesses<'a, K: Copy + Ord>(
    name: &str,
    rule: Rule,
    all: impl Iterator<Item = Taken<'a, K>>,
) -> Vec<Finding> {
    let mut tally = Tally { holders: BTreeMap::new(), ends: BTreeSet::new(), sum: 0 };
    let check = |taken: Taken<'a, K>| {
        let is_excess = tally.add(taken) && tally.sum > u64::from(taken.permits.total());
        is_excess.then(|| tally.finding(name, rule, &taken))
    };
    all.filter(|taken| taken.at_ns < taken.until_ns).filter_map(check).collect()
}

struct Tally<'a, K> {
    holders: BTreeMap<K, Taken<'a, K>>,
    ends: BTreeSet<(Nanos, K)>,
    sum: u64,
}

impl<'a, K: Copy + Ord> Tally<'a, K> {
    /// False: its holder was counted already, and only stays longer.
    fn add(&mut self, taken: Taken<'a, K>) -> bool {
        let former_ns = self.remove(taken.key).filter(|until_ns| *until_ns >= taken.at_ns);
        while let Some(&(_, key)) = self.ends.first().filter(|(end_ns, _)| *end_ns <= taken.at_ns) {
            self.remove(key);
        }
        let until_ns = taken.until_ns.max(former_ns.unwrap_or_default());
        self.holders.insert(taken.key, Taken { until_ns, ..taken });
        self.ends.insert((until_ns, taken.key));
        self.sum += u64::from(taken.permits.taken());
        former_ns.is_none()
    }

    /// Returns the end that it had.
    fn remove(&mut self, key: K) -> Option<Nanos> {
        let gone = self.holders.remove(&key)?;
        self.ends.remove(&(gone.until_ns, key));
        self.sum -= u64::from(gone.permits.taken());
        Some(gone.until_ns)
    }

    fn finding(&self, name: &str, rule: Rule, last: &Taken<'a, K>) -> Finding {
        let others = self.holders.values().filter(|other| other.key != last.key);
        let cited: Vec<_> = others.take(CITED_MAX).chain([last]).collect();
        let (client, taken, total) = (last.client, last.permits.taken(), last.permits.total());
        let rest = self.sum - u64::from(taken);
        let text = match rule {
            Rule::TooManySure => {
                format!(
                    "{client} was sure of {taken} of {total} permits while others were sure of {rest}"
                )
            }
            _ => format!("{client} was granted {taken} of {total} permits while others had {rest}"),
        };
        Finding {
            rule,
            name: name.to_owned(),
            at_ns: last.at_ns,
            until_ns: self.ends.first().map_or(last.until_ns, |(end_ns, _)| *end_ns),
            clients: cited.iter().map(|taken| taken.client.to_owned()).collect(),
            lines: cited.iter().filter_map(|taken| taken.line).collect(),
            text,
        }
    }
}
