//! What a report is about.

use super::text::clip;
use crate::{
    history::History,
    judge::{Finding, Judgement},
};

const TITLE_CHARS_MAX: usize = 160;

/// A history with what the judge says of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// What happened.
    pub history: History,
    /// The three verdicts.
    pub judgement: Judgement,
    /// A closing sentence, such as "As expected: the fence refused the late write."
    pub conclusion: Option<String>,
}

impl Run {
    pub(super) fn title(&self) -> String {
        let title = self.history.start.as_ref().map(|start| start.title.trim());
        clip(title.filter(|title| !title.is_empty()).unwrap_or("A history"), TITLE_CHARS_MAX)
    }

    /// The findings of all verdicts, by time.
    pub(super) fn findings(&self) -> Vec<&Finding> {
        let verdicts = self.judgement.verdicts().into_iter();
        let mut findings: Vec<_> = verdicts.flat_map(|(_, verdict)| &verdict.findings).collect();
        findings.sort_by_key(|finding| finding.at_ns);
        findings
    }
}
