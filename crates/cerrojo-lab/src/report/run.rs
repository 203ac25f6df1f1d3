//! What a report is about.

use super::text::clip;
use crate::{
    history::{Fault, History, Transcript},
    judge::{Judgement, Progress, Verdicts},
    verdicts::{self, Ruled, Violation},
};

const TITLE_CHARS_MAX: usize = 160;

/// A history with what the judge says of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// What happened.
    pub history: History,
    /// The three verdicts on safety.
    pub judgement: Judgement,
    /// The verdict on progress. It is shown only if it has judged something.
    pub progress: Progress,
    /// A closing sentence, such as "As expected: the fence refused the late write."
    pub conclusion: Option<String>,
}

impl Run {
    /// A run with all four verdicts. Its delays are drawn like its other faults.
    #[must_use]
    pub fn new(transcript: Transcript, verdicts: Verdicts, conclusion: Option<String>) -> Self {
        let (mut history, delays) = (transcript.history, transcript.delays.into_iter());
        history.faults.extend(delays.map(|delay| Fault {
            at_ns: delay.at_ns,
            until_ns: delay.until_ns,
            what: delay.what,
            on: delay.on,
            loses_leases: false,
        }));
        history.faults.sort_by_key(|fault| fault.at_ns);
        Self { history, judgement: verdicts.safety, progress: verdicts.progress, conclusion }
    }

    pub(crate) fn verdicts(&self) -> Vec<Ruled<'_>> {
        verdicts::all(&self.judgement, &self.progress)
    }

    pub(super) fn title(&self) -> String {
        let title = self.history.start.as_ref().map(|start| start.title.trim());
        clip(title.filter(|title| !title.is_empty()).unwrap_or("A history"), TITLE_CHARS_MAX)
    }

    /// The findings of all verdicts, by time.
    pub(super) fn findings(&self) -> Vec<Violation<'_>> {
        let mut findings = Vec::from_iter(self.verdicts().into_iter().flat_map(|it| it.violations));
        findings.sort_by_key(|finding| finding.at_ns);
        findings
    }
}

/// The verdicts and the conclusion as plain text.
pub(super) fn summary(run: &Run) -> String {
    let rulings =
        run.verdicts().into_iter().map(|it| format!("{}: {}.", capital(it.name), it.ruling));
    let conclusion = run.conclusion.as_deref().map(|conclusion| clip(conclusion, 200));
    rulings.chain(conclusion).collect::<Vec<_>>().join(" ")
}

pub(super) fn capital(name: &str) -> String {
    let mut signs = name.chars();
    signs.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(signs).collect()
}
