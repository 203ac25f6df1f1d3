//! The resource verdict: the tokens of admitted accesses never fall, and no update is lost.

mod access;
mod fence;
mod overlap;
mod ruling;
mod sequence;
#[cfg(test)]
mod tests;
mod texts;

pub(super) use ruling::judge;
