//! Why a round of votes ended as it did.

use std::{error::Error, fmt};

use crate::clock::Instant;

/// Why a request was not granted; the source of the error that says so.
///
/// RedLock.NET's `RedLockStatus` and `RedLockInstanceSummary` in one, with each failure's text.
///
/// ```no_run
/// use std::error::Error;
///
/// use cerrojo::{AnyLocker, backend::redlock::Summary};
///
/// # async fn example() -> cerrojo::Result<()> {
/// let locks = AnyLocker::connect("redlock://a.example,b.example,c.example").await?;
/// if let Err(error) = locks.try_acquire("nightly-report").await {
///     let summary = error.source().and_then(|source| source.downcast_ref::<Summary>());
///     if let Some(Summary { status, acquired, conflicted, failures, .. }) = summary {
///         println!("{status:?}: {acquired} acquired, {conflicted} conflicted");
///         for failure in failures {
///             println!("{}: {}", failure.node, failure.why);
///         }
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The result of the round.
    pub status: Status,
    /// How many nodes granted it.
    pub acquired: usize,
    /// At how many nodes another client had it.
    pub conflicted: usize,
    /// The nodes that did not vote, and why.
    pub failures: Vec<Failure>,
}

/// The result of a failed round.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// A majority voted, but not for this request: another client has the lock, or nobody has a majority.
    Conflicted,
    /// No majority of the nodes voted.
    NoQuorum,
    /// A majority granted it, but too slowly: what was left of the validity is too short to be used.
    Expired,
}

/// A node that did not vote.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Its address.
    pub node: String,
    /// The reason, as text.
    pub why: String,
    /// Until when it has no vote, since it may have been restarted and have forgotten what it granted.
    pub quarantined_until: Option<Instant>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { status, acquired, conflicted, failures } = self;
        let nodes =
            |count: usize| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        match (status, acquired) {
            (Status::Conflicted, 0) => write!(f, "{} refused it", nodes(*conflicted))?,
            (Status::Conflicted, _) => {
                write!(f, "{} refused it, and only {acquired} granted it", nodes(*conflicted))?;
            }
            (Status::NoQuorum, _) if acquired + conflicted == 0 => {
                f.write_str("there is no quorum, since no node voted")?;
            }
            (Status::NoQuorum, _) => {
                write!(f, "there is no quorum, since only {} voted", nodes(acquired + conflicted))?;
            }
            (Status::Expired, _) => {
                write!(f, "{} granted it, but too slowly for its TTL", nodes(*acquired))?;
            }
        }
        failures.iter().try_for_each(|failure| write!(f, "; {}: {}", failure.node, failure.why))
    }
}

impl Error for Summary {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_how_many_and_why() {
        let failure =
            Failure { node: "h:1".to_owned(), why: "refused".to_owned(), quarantined_until: None };
        let summary = Summary {
            status: Status::NoQuorum,
            acquired: 1,
            conflicted: 0,
            failures: vec![failure],
        };
        assert_eq!(
            summary.to_string(),
            "there is no quorum, since only 1 node voted; h:1: refused"
        );
    }
}
