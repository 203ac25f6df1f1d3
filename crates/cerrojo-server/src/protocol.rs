//! What requests and answers contain. `openapi.json` is made from these types.

pub(crate) mod answers;
pub(crate) mod jobs;
mod problem;
pub(crate) mod requests;
pub(crate) mod values;

#[cfg(test)]
pub(crate) use self::problem::Details;
pub(crate) use self::problem::{Kind, Problem, RefusedByStore};
