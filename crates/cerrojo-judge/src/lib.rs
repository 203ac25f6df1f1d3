//! Judges the history of a distributed lock, and of the resource behind it.
//!
//! This is the judge of `cerrojo-lab`. `docs/lab/history.md` in the repository has the format and the rules.
//!
//! ```
//! use cerrojo_judge::{history::History, judge::{LIMIT, Ruling, judge}};
//!
//! let history = History::parse(r#"
//!     {"event":"sure","at_ns":0,"client":"ann","name":"job","owner":"a1","until_ns":10}
//!     {"event":"sure","at_ns":9,"client":"bob","name":"job","owner":"b1","until_ns":20}
//! "#)?;
//! assert_eq!(judge(&history, LIMIT).belief.ruling(), Ruling::Violated);
//! # Ok::<(), cerrojo_judge::history::BadHistory>(())
//! ```

pub mod history;
pub mod judge;
