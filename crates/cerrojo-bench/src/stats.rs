//! Order statistics, and the rows of a result table that collect samples over all rounds.

use serde::Serialize;

/// The distribution of samples.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) samples: usize,
    pub(crate) min: f64,
    pub(crate) p10: f64,
    pub(crate) median: f64,
    pub(crate) p90: f64,
    pub(crate) p99: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// `None` without samples.
    pub(crate) fn of(samples: &[f64]) -> Option<Self> {
        let mut sorted = samples.to_vec();
        sorted.sort_by(f64::total_cmp);
        let at = |percent| nearest_rank(&sorted, percent);
        Some(Self {
            samples: sorted.len(),
            min: *sorted.first()?,
            p10: at(10)?,
            median: middle(&sorted)?,
            p90: at(90)?,
            p99: at(99)?,
            max: *sorted.last()?,
        })
    }
}

/// The mean of the two in the middle, when there are two.
fn middle(sorted: &[f64]) -> Option<f64> {
    let upper = sorted.get(sorted.len() / 2)?;
    let lower = sorted.get(sorted.len().saturating_sub(1) / 2)?;
    Some((upper + lower) / 2.0)
}

/// The smallest sample that is not below `percent` of the samples.
fn nearest_rank(sorted: &[f64], percent: usize) -> Option<f64> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// The samples of one figure in one round.
#[derive(Debug)]
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) samples: Vec<f64>,
}

/// One figure of one contestant, or its ratio to another's.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
    /// Over all samples of all rounds.
    pub(crate) spread: Spread,
    /// The median of each round.
    pub(crate) rounds: Vec<f64>,
    #[serde(skip)]
    samples: Vec<f64>,
}

impl Row {
    /// `None` without samples.
    pub(crate) fn first(Figure { name, unit, samples }: Figure) -> Option<Self> {
        let spread = Spread::of(&samples)?;
        Some(Self { figure: name, unit, spread, rounds: vec![spread.median], samples })
    }

    pub(crate) fn add(&mut self, samples: Vec<f64>) {
        self.rounds.extend(Spread::of(&samples).map(|spread| spread.median));
        self.samples.extend(samples);
        self.spread = Spread::of(&self.samples).unwrap_or(self.spread);
    }

    /// The ratios round by round. `None` if a divisor is zero, or if a missing round would shift the pairs.
    pub(crate) fn divided_by(&self, base: &Self) -> Option<Self> {
        if self.rounds.len() != base.rounds.len() || base.rounds.contains(&0.0) {
            return None;
        }
        let pairs = self.rounds.iter().zip(&base.rounds);
        let rounds = Vec::from_iter(pairs.map(|(own, base)| own / base));
        Some(Self { spread: Spread::of(&rounds)?, samples: rounds.clone(), rounds, ..*self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_hundred() {
        let samples: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        let spread = Spread::of(&samples).unwrap();
        assert_eq!((spread.min, spread.p10, spread.median), (1.0, 10.0, 50.5));
        assert_eq!((spread.p90, spread.p99, spread.max), (90.0, 99.0, 100.0));
    }

    #[test]
    fn of_few_and_of_none() {
        let one = Spread::of(&[7.0]).unwrap();
        assert_eq!((one.min, one.median, one.p99), (7.0, 7.0, 7.0));
        assert_eq!(Spread::of(&[1.0, 5.0, 3.0]).unwrap().median, 3.0);
        assert_eq!(Spread::of(&[]), None);
    }
}
