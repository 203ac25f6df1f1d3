//! Writes what a caller was told into the history, and reads what the caller's processes have written there.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    time::Duration,
};

use cerrojo::{Error, ErrorKind, Instant, Share};
use serde::de::DeserializeOwned;

use crate::history::{Delay, Event, HistoryFile, Note, Op, Seen, Setback, Told};

/// etcd and buckets count a lease's time in whole seconds.
pub(super) const ROUNDED_BY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct Notes {
    pub(super) history: HistoryFile,
    pub(super) client: String,
}

/// What a caller wanted, and since when.
#[derive(Clone, Debug)]
pub(super) struct Wish {
    pub(super) since: Instant,
    pub(super) names: Vec<String>,
    pub(super) share: Share,
}

impl Wish {
    /// A wish that begins now.
    pub(super) fn new(names: &[impl ToString], share: Share) -> Self {
        Self {
            since: Instant::now(),
            names: names.iter().map(ToString::to_string).collect(),
            share,
        }
    }
}

impl Notes {
    pub(super) fn error(&self, wish: &Wish, error: &Error) -> io::Result<()> {
        let told = match error.kind() {
            ErrorKind::Contended => Told::Refused,
            ErrorKind::Lost => Told::Lost,
            _ => Told::Failed,
        };
        self.setback(wish, told, &error.to_string())
    }

    pub(super) fn setback(&self, wish: &Wish, told: Told, why: &str) -> io::Result<()> {
        self.setback_at(Instant::now(), wish, told, why)
    }

    pub(super) fn setback_at(
        &self,
        at: Instant,
        wish: &Wish,
        told: Told,
        why: &str,
    ) -> io::Result<()> {
        self.history.note(Note::Setback(Setback {
            at_ns: wish.since.as_nanos(),
            until_ns: at.as_nanos(),
            client: self.client.clone(),
            names: wish.names.clone(),
            told,
            share: Some(wish.share).filter(|share| !share.is_exclusive()),
            why: Some(why.to_owned()),
        }))
    }

    /// Records the store's answer that this owner's lease ends in `ends_in`.
    pub(super) fn seen(&self, wish: &Wish, owner: &str, ends_in: Duration) -> io::Result<()> {
        self.history.note(Note::Seen(Seen {
            at_ns: wish.since.as_nanos(),
            until_ns: (Instant::now() + ends_in + ROUNDED_BY).as_nanos(),
            client: self.client.clone(),
            name: wish.names.concat(),
            owner: owner.to_owned(),
        }))
    }

    /// How long the history is.
    pub(super) fn offset(&self) -> io::Result<u64> {
        Ok(fs::metadata(self.history.path())?.len())
    }

    /// Whether this client was told of a failure after `offset`.
    pub(super) fn has_failed(&self, offset: u64) -> io::Result<bool> {
        let is_own = |it: &Setback| it.client == self.client && it.told == Told::Failed;
        let notes = self.read(offset, "\"setback\"")?;
        Ok(notes.iter().any(|note| matches!(note, Note::Setback(it) if is_own(it))))
    }

    /// The events or notes after `offset` whose lines have this text.
    pub(super) fn read<T: DeserializeOwned>(&self, offset: u64, text: &str) -> io::Result<Vec<T>> {
        let (mut file, mut bytes) = (File::open(self.history.path())?, Vec::new());
        file.seek(SeekFrom::Start(offset))?;
        file.read_to_end(&mut bytes)?;
        let all = String::from_utf8_lossy(&bytes);
        let lines = all.lines().filter(|line| line.contains(text));
        Ok(lines.filter_map(|line| serde_json::from_str(line).ok()).collect())
    }

    /// From `since` until now, the client could do nothing.
    pub(super) fn stood_still(&self, since: Instant, what: &str) -> io::Result<()> {
        let (at_ns, until_ns) = (since.as_nanos(), Instant::now().as_nanos());
        let (what, on) = (what.to_owned(), vec![self.client.clone()]);
        self.history.note(Note::Delay(Delay { at_ns, until_ns, what, on, by_ms: None }))
    }
}

/// A lease whose guard, background holder or runner was told to end. The judge sees only the calls that were made, so the
/// torture itself checks that a release was sent.
pub(super) struct LetGo {
    pub(super) name: String,
    /// The half of the owner id that the history has.
    pub(super) owner: String,
    /// When the lease was asked for, and how long the history was then.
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
        if self.had_run_out(&events, &notes.client) {
            let why = "its lease had run out when it let go";
            return notes.setback_at(self.at, &wish, Told::Lost, why);
        }
        notes.setback(&wish, Told::Failed, "it let go of its lease, and no release was sent")
    }

    /// A process that has stood still may get the order before it notices that its lease has run out. It then sends nothing, and
    /// the judge needs a reason for the loss.
    fn had_run_out(&self, events: &[Event], client: &str) -> bool {
        let ends = events.iter().filter_map(|event| match event {
            Event::Sure(it) if it.owner == self.owner && it.client != client => {
                Some(it.until_ns.unwrap_or(u64::MAX))
            }
            _ => None,
        });
        ends.max().is_some_and(|end_ns| end_ns < self.at.as_nanos())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Sure;

    /// What is noted of a lease that nobody released. Its process had these beliefs, and its user let go at 100 ns.
    fn noted(ends_ns: &[Option<u64>]) -> Setback {
        let folder = tempfile::tempdir().unwrap();
        let history = HistoryFile::append_to(&folder.path().join("history")).unwrap();
        let (name, owner) = ("a".to_owned(), "d607".to_owned());
        let sure = |&until_ns| {
            let (client, name, owner) = ("user/1".to_owned(), name.clone(), owner.clone());
            Event::Sure(Sure { at_ns: 0, client, name, owner, until_ns })
        };
        history.add(&Vec::from_iter(ends_ns.iter().map(sure))).unwrap();
        let notes = Notes { history, client: "user".to_owned() };
        let (asked, at) = ((Instant::from_nanos(0), 0), Instant::from_nanos(100));
        LetGo { name, owner, asked, at }.check(&notes).unwrap();
        match notes.read(0, "\"setback\"").unwrap().pop() {
            Some(Note::Setback(setback)) => setback,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_lease_whose_last_belief_had_ended_was_lost_before_its_user_let_go() {
        let lost = noted(&[Some(50), Some(99)]);
        assert_eq!((lost.told, lost.until_ns), (Told::Lost, 100));
        for ends_ns in [&[Some(50), Some(101)][..], &[Some(50), None], &[]] {
            assert_eq!(noted(ends_ns).told, Told::Failed);
        }
    }
}
