//! `cerrojo-lab torture`

use std::{io, path::PathBuf, time::Duration};

use clap::ValueEnum;

use super::{
    arguments::{self, Output},
    exit::{Exit, Failure},
};
use crate::{
    interrupt,
    judge::Ruling,
    report::{self, Run},
    servers::Kind,
    terminal::{self, BAD, DIM, OPEN, Plain},
    torture::{self, FAULTS_MIN, Plan, Sharing, Store, TURNS_MIN, Tortured},
};

/// The judge keeps the whole history in memory.
const MINUTES_MAX: f64 = 120.0;

/// Force random faults on processes that take turns at counters, and judge the run
#[derive(clap::Args)]
pub(super) struct Torture {
    /// local, postgres, etcd, zookeeper, redis or redlock: the lab starts the servers. Or the URL of your own store: then only
    /// the clients and their connections get faults
    #[arg(long, value_name = "URL|KIND", env = "CERROJO_LAB_STORE", hide_env_values = true)]
    store: String,
    /// How long to run, up to 120. It goes on until every kind of fault has come once
    #[arg(long, value_name = "N", default_value_t = 10.0, value_parser = minutes)]
    minutes: f64,
    /// Repeats the schedule of an earlier run [default: a random one]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Mix writers with readers, permits and downgrades
    #[arg(long)]
    shares: bool,
    /// Also write a page, with a picture of the first violation
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Keep the history and the logs, also when nothing is found
    #[arg(long)]
    keep: bool,
    /// Taken here, since the usual error would repeat a URL with its password.
    #[arg(hide = true)]
    stray: Vec<String>,
}

impl Torture {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        if !self.stray.is_empty() {
            return Err(Failure::bad_input(
                "`torture` takes only options; write --store before the store",
            ));
        }
        let (store, seed) = (store(&self.store)?, arguments::seed(self.seed));
        let page = Output::open(self.html.as_deref())?;
        let shown = if let Store::Kind(kind) = store { kind.to_string() } else { "URL".to_owned() };
        let (minutes, shares) = (self.minutes, if self.shares { " --shares" } else { "" });
        let command = format!(
            "cerrojo-lab torture --store {shown}{shares} --minutes {minutes} --seed {seed}"
        );
        let length = Duration::from_secs_f64(self.minutes * 60.0);
        interrupt::listen()?;
        let plan = Plan { store, length, seed, has_shares: self.shares, command, keeps: self.keep };
        let tortured = torture::run(&plan).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => Failure::bad_input(error.to_string()),
            _ => error.into(),
        })?;
        print(&tortured);
        terminal::repeat(&plan.command);
        let exit = match (tortured.ruling(), &tortured.failure) {
            (Ruling::NotDecided, Some(_)) => Exit::CannotRun,
            (ruling, _) => ruling.into(),
        };
        if let Some(page) = page {
            let conclusion = Some(format!("{}: {}.", tortured.ruling(), summary(&tortured)));
            let run = Run { history: tortured.history, judgement: tortured.judgement, conclusion };
            page.save_and_tell(report::page(&[run]).as_bytes())?;
        }
        Ok(exit)
    }
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text.trim().parse().ok().filter(|minutes| (0.0..=MINUTES_MAX).contains(minutes));
    minutes.ok_or_else(|| format!("give a number from 0 to {MINUTES_MAX}, such as 10 or 0.5"))
}

/// The errors do not repeat the text: it may have a password.
fn store(text: &str) -> Result<Store, Failure> {
    let text = text.trim().trim_matches(['"', '\'']);
    if let Ok(kind) = Kind::from_str(text.strip_suffix(':').unwrap_or(text), true) {
        return Ok(Store::Kind(kind));
    }
    if text.starts_with("memory") {
        return Err(Failure::bad_input("--store: processes cannot share `memory`; take `local`"));
    }
    if !text.contains(':') {
        let kinds = Kind::ALL.map(|kind| kind.to_string()).join(", ");
        return Err(Failure::bad_input(format!("--store: give a URL, or one of {kinds}")));
    }
    Ok(Store::Url(text.to_owned()))
}

fn print(tortured: &Tortured) {
    terminal::line("");
    for (kind, count) in &tortured.faults {
        terminal::line(match count {
            Some(count) if *count < FAULTS_MIN => format!("  {kind:<22}{OPEN}{count:>6}{OPEN:#}"),
            Some(count) => format!("  {kind:<22}{count:>6}"),
            None => format!("  {DIM}{kind:<22}  not with this store{DIM:#}"),
        });
    }
    terminal::line("");
    terminal::verdicts(&tortured.history, &tortured.judgement);
    terminal::line("");
    if let Some(torture::Failure::Worker(why) | torture::Failure::Lab(why)) = &tortured.failure {
        terminal::line(format_args!("{BAD}The run ended early:{BAD:#}"));
        why.lines().for_each(|line| terminal::line(format_args!("  {}", Plain(line))));
    }
    let (ruling, style) = (tortured.ruling(), terminal::style(tortured.ruling()));
    terminal::line(format_args!("{style}{ruling}{style:#}: {}.", summary(tortured)));
    if let Some(folder) = &tortured.kept {
        terminal::line(format_args!("The history and the logs are in {}", folder.display()));
    }
}

fn summary(tortured: &Tortured) -> String {
    let Tortured { turns, unguarded_losses, stale_writes, .. } = tortured;
    let faults: usize = tortured.faults.values().flatten().sum();
    let mut counts = format!(
        "{turns} turns, {faults} faults. Updates lost without a fence: {unguarded_losses}. \
         Writes that a fence refused: {stale_writes}"
    );
    let mut turns_min = format!("{TURNS_MIN} turns");
    if let Some(Sharing { readers, permits, downgrades }) = tortured.sharing {
        counts +=
            &format!(". Readers: {readers}. Holds of permits: {permits}. Downgrades: {downgrades}");
        turns_min += ", as many readers,";
    }
    if tortured.ruling() != Ruling::NotDecided {
        return counts;
    }
    format!(
        "{counts}. A verdict needs a whole run with {turns_min} and {FAULTS_MIN} faults of each kind"
    )
}
