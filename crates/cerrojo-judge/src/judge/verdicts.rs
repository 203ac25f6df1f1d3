//! The verdicts on safety together with that on progress.

use serde_json::{Value, json};

use super::{Judgement, Progress, Ruling};

/// All four verdicts on one history.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdicts {
    /// Nothing happened that must not.
    pub safety: Judgement,
    /// Each loss, refusal and error has a reason.
    pub progress: Progress,
}

impl Verdicts {
    /// The worst of the four results.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        self.safety.ruling().max(self.progress.ruling())
    }

    /// As [`Judgement::to_json`], with the field `progress`.
    #[must_use]
    pub fn to_json(&self) -> String {
        let Progress { judged, findings } = &self.progress;
        let ruling = self.progress.ruling();
        let mut json = self.safety.fields();
        json.insert("ruling".to_owned(), json!(self.ruling()));
        json.insert(
            "progress".to_owned(),
            json!({ "ruling": ruling, "judged": judged, "findings": findings }),
        );
        Value::Object(json).to_string()
    }
}
