//! A history: what was asked, answered and believed, and which faults were forced.
//!
//! `docs/lab/history.md` describes the file.

mod event;
mod note;
mod parsed;
mod read;
mod write;

pub use event::{
    Answer, Ask, Died, Done, Event, Fault, Kept, Nanos, Op, Outcome, Start, Step, Sure, Value,
};
pub use note::{Bounds, Delay, Note, Seen, Setback, Told};
pub use parsed::{Call, History, Transcript};
pub use read::BadHistory;
pub use write::HistoryFile;
