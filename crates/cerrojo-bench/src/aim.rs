//! Performance goals. They are printed next to the measurements, and a missed goal fails nothing.

use std::fmt;

use serde::Serialize;

use crate::stats::{Row, Spread};

/// A bound for one figure of one contestant.
#[derive(Clone, Debug)]
pub(crate) struct Aim {
    figure: &'static str,
    contestant: String,
    /// The contestant whose figure is the divisor. `None`: the bound is for the figure itself.
    by: Option<String>,
    wanted: Bound,
}

/// The bound for a figure or a ratio.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// An aim with its measured value over the rounds.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AimResult {
    what: String,
    wanted: Bound,
    pub(crate) measured: Option<Spread>,
}

impl Aim {
    pub(crate) fn new(figure: &'static str, contestant: &str, wanted: Bound) -> Self {
        Self { figure, contestant: contestant.to_owned(), by: None, wanted }
    }

    /// Applies the bound to the ratio to another contestant.
    pub(crate) fn by(mut self, other: &str) -> Self {
        self.by = Some(other.to_owned());
        self
    }

    pub(crate) fn evaluate(&self, rows: &[Row]) -> AimResult {
        AimResult { what: self.to_string(), wanted: self.wanted, measured: self.measured(rows) }
    }

    fn measured(&self, rows: &[Row]) -> Option<Spread> {
        let own = self.row(rows, &self.contestant)?;
        match &self.by {
            None => Spread::of(&own.rounds),
            Some(other) => own.ratio_to(self.row(rows, other)?),
        }
    }

    fn row<'a>(&self, rows: &'a [Row], contestant: &str) -> Option<&'a Row> {
        rows.iter().find(|row| row.figure == self.figure && row.contestant == contestant)
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { figure, contestant, by, .. } = self;
        write!(f, "{figure}, {contestant}")?;
        by.as_ref().map_or(Ok(()), |other| write!(f, " by {other}"))
    }
}

impl fmt::Display for AimResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.what)?;
        match self.wanted {
            Bound::AtLeast(least) => write!(f, "at least {least}"),
            Bound::AtMost(most) => write!(f, "at most {most}"),
        }
    }
}
