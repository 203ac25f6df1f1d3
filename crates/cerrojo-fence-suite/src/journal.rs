//! One client's part of the history.

use std::{io, path::Path};

use cerrojo::{FencedGuard, Instant, Share};
use cerrojo_judge::history::{Answer, Ask, Event, HistoryFile, Op, Outcome, Value};

use crate::harness::Rejection;

pub(crate) struct Journal {
    file: HistoryFile,
    client: String,
    calls: u64,
}

impl Journal {
    /// The client has the name of its file.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let client = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { file: HistoryFile::append_to(path)?, client, calls: 0 })
    }

    pub(crate) fn ask_read(&mut self, guard: &FencedGuard) -> io::Result<()> {
        let ask = self.next(Op::Read, guard);
        self.file.add(&[Event::Ask(ask)])
    }

    /// Returns the value to write, which no other write has.
    pub(crate) fn ask_write(
        &mut self,
        guard: &FencedGuard,
        seen: Option<String>,
    ) -> io::Result<String> {
        let ask = self.next(Op::Write, guard);
        let value = format!("{}-{}", self.client, self.calls);
        let ask = Ask { value: Some(Value(value.clone())), replaces: seen.map(Value), ..ask };
        self.file.add(&[Event::Ask(ask)]).map(|()| value)
    }

    /// Of the last call. `Ok` has what was read.
    pub(crate) fn answer(&self, result: Result<Option<&str>, &Rejection>) -> io::Result<()> {
        let (outcome, value, why) = match result {
            Ok(value) => (Outcome::Ok, value.map(|value| Value(value.to_owned())), None),
            Err(Rejection::Refused) => (Outcome::Refused, None, None),
            Err(Rejection::Unknown(why)) => (Outcome::Unknown, None, Some(why.to_string())),
        };
        let (at_ns, client, id) = (Instant::now().as_nanos(), self.client.clone(), self.calls);
        let answer = Answer { at_ns, client, id, outcome, value, why, ..Answer::default() };
        self.file.add(&[Event::Answer(answer)])
    }

    fn next(&mut self, op: Op, guard: &FencedGuard) -> Ask {
        self.calls += 1;
        Ask {
            at_ns: Instant::now().as_nanos(),
            client: self.client.clone(),
            id: self.calls,
            op,
            name: "value".to_owned(),
            share: Some(guard.share()).filter(|share| op == Op::Read && *share == Share::Shared),
            token: Some(guard.token().get()),
            ..Ask::default()
        }
    }
}
