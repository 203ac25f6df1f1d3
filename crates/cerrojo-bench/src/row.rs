//! A row of a result table: the samples of one figure and contestant, over all rounds.

use serde::Serialize;

use crate::stats::Spread;

/// The samples of one figure in one round.
#[derive(Debug)]
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) samples: Vec<f64>,
}

/// One figure of one contestant.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) contestant: String,
    /// Over all samples of all rounds.
    pub(crate) spread: Spread,
    /// The median of each round.
    pub(crate) rounds: Vec<f64>,
    /// Over the rounds: this contestant's median divided by the baseline's median of the same round.
    pub(crate) ratio: Option<Spread>,
    #[serde(skip)]
    samples: Vec<f64>,
}

impl Row {
    pub(crate) fn first(contestant: &str, figure: Figure, spread: Spread) -> Self {
        Self {
            figure: figure.name,
            unit: figure.unit,
            contestant: contestant.to_owned(),
            spread,
            rounds: vec![spread.median],
            ratio: None,
            samples: figure.samples,
        }
    }

    pub(crate) fn add(&mut self, figure: &Figure, of_round: Spread) {
        self.rounds.push(of_round.median);
        self.samples.extend(&figure.samples);
        self.spread = Spread::of(&self.samples).unwrap_or(of_round);
    }

    /// The ratios round by round. `None` if a divisor is zero, or if a missing round would shift the pairs.
    pub(crate) fn ratio_to(&self, base: &Self) -> Option<Spread> {
        if self.rounds.len() != base.rounds.len() || base.rounds.contains(&0.0) {
            return None;
        }
        let pairs = self.rounds.iter().zip(&base.rounds);
        Spread::of(&pairs.map(|(own, base)| own / base).collect::<Vec<_>>())
    }
}
