//! Checks that the release of a lease was sent after its user let go of it. The judge sees only the calls that were made.

use std::io;

use cerrojo::{Instant, Share};

use crate::{
    history::{Event, Op, Told},
    torture::notes::{Notes, Wish},
};

/// A lease whose guard, keeper or runner was told to end.
pub(super) struct LetGo {
    pub(super) name: String,
    /// As the history has it.
    pub(super) owner: String,
    /// When it was asked for, and how long the history was then.
    pub(super) asked: (Instant, u64),
    pub(super) at: Instant,
}

impl LetGo {
    /// Call this when the user's processes have ended. A release that was never sent counts as a failure, which needs a fault.
    pub(super) fn check(&self, notes: &Notes) -> io::Result<()> {
        let (since, offset) = self.asked;
        let events = notes.read::<Event>(offset, &format!("\"name\":\"{}\"", self.name))?;
        if events.iter().any(|event| self.is_settled_by(event, &notes.client)) {
            return Ok(());
        }
        let wish = Wish { since, ..Wish::new(&[&self.name], Share::Exclusive) };
        notes.setback(&wish, Told::Failed, "it let go of its lease, and no release was sent")
    }

    /// A lease that was lost before may be left to others who know its owner id.
    fn is_settled_by(&self, event: &Event, client: &str) -> bool {
        match event {
            Event::Ask(ask) if matches!(ask.op, Op::Break | Op::BreakAtExpiry) => true,
            Event::Ask(ask) if matches!(ask.op, Op::Release | Op::Abandon) => {
                ask.owner.as_ref() == Some(&self.owner)
            }
            Event::Done(done) if done.owner == self.owner && done.client != client => {
                done.at_ns < self.at.as_nanos()
            }
            _ => false,
        }
    }
}
