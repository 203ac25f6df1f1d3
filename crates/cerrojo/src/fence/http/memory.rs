//! What one process remembers of turns. To forget only keeps a resource closed for longer.

use std::{collections::VecDeque, time::Duration};

use super::turns::TurnId;
use crate::{Instant, runtime::mutex::Mutex};

/// How many turns of each kind are remembered.
const TURNS_MAX: usize = 1024;

/// What one process remembers of turns. Forgetting a turn only keeps its resource closed for longer.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Our own turns whose request is certainly not in the service. A late or lost call may still show them as taken.
    ended: Mutex<VecDeque<TurnId>>,
    /// Turns that stood in the way, each with an instant by which it had begun.
    met: Mutex<VecDeque<(TurnId, Instant)>>,
}

impl Memory {
    pub(super) fn end(&self, turn: TurnId) {
        remember(&mut self.ended.lock(), turn);
    }

    pub(super) fn has_ended(&self, turn: &TurnId) -> bool {
        self.ended.lock().contains(turn)
    }

    /// How old a turn is at least, given that it had begun by `begun`. It counts on our own clock, from the first call.
    pub(super) fn age(&self, turn: &TurnId, begun: Instant) -> Duration {
        let mut met = self.met.lock();
        let first = met.iter().find(|(known, _)| known == turn).map(|(_, first)| *first);
        if first.is_none() {
            remember(&mut met, (turn.clone(), begun));
        }
        Instant::now().since(first.unwrap_or(begun))
    }
}

fn remember<T>(list: &mut VecDeque<T>, newest: T) {
    list.truncate(TURNS_MAX - 1);
    list.push_front(newest);
}
