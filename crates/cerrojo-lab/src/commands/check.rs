//! `cerrojo-lab check`

use std::path::PathBuf;

use super::{
    arguments::Output,
    exit::{Exit, Failure},
};
use crate::{
    history::Transcript,
    judge::{LIMIT, judge_all},
    report::{self, Run},
    terminal,
};

/// Judge a history: anybody's JSON lines, or those of the library's recorder
#[derive(Debug, clap::Args)]
pub(super) struct Check {
    /// The history; `-` for the standard input
    file: PathBuf,
    /// Also write a page with a picture
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Print the verdicts with all findings as JSON
    #[arg(long)]
    json: bool,
    /// How many steps the search for one lock or resource may take
    #[arg(long, value_name = "STEPS", default_value_t = LIMIT)]
    limit: u64,
}

impl Check {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let page = Output::open(self.html.as_deref())?;
        if page.as_ref().is_some_and(|page| page.is(&self.file)) {
            return Err(Failure::bad_input("--html would replace the history; name another file"));
        }
        let file =
            if self.file.as_os_str() == "-" { "/dev/stdin".into() } else { self.file.clone() };
        let transcript = Transcript::read(&file)
            .map_err(|error| Failure::bad_input(format!("{}: {error}", self.file.display())))?;
        let verdicts = judge_all(&transcript, self.limit);
        let (exit, json) = (verdicts.ruling().into(), verdicts.to_json());
        let run = Run::new(transcript, verdicts, None);
        if self.json {
            terminal::line(json);
        } else {
            run.history.start.iter().for_each(terminal::heading);
            terminal::verdicts(&run.history, &run.verdicts());
        }
        if let Some(page) = page {
            let html = report::page(&[run]);
            if self.json {
                page.save(html.as_bytes())
            } else {
                page.save_and_tell(html.as_bytes())
            }?;
        }
        Ok(exit)
    }
}
