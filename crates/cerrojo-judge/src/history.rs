//! A history: what was asked, answered and believed, and which faults were forced.
//!
//! [The crate page](crate#the-file) describes the file. A call takes two lines, because a killed process writes no answer.

mod event;
mod parsed;
mod write;

pub use event::{
    Answer, Ask, Bounds, Delay, Died, Done, Event, Fault, Kept, Nanos, Note, Op, Outcome, Passed,
    Seen, Setback, Start, Step, Sure, Told, Value,
};
pub use parsed::{BadHistory, Call, History, Transcript};
pub use write::HistoryFile;
