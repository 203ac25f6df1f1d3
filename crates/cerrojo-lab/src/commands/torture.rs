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
    servers::{Bucket, Kind},
    terminal::{self, BAD, BOLD, DIM, OPEN, Plain},
    torture::{
        self, Busy, CYCLES_MIN, FAULTS_MIN, JOBS_MIN, Jobs, Judged, Plan, STALLED_PERCENT_MAX,
        Sharing, Store, Tortured,
        once::{self, PERIODS_MIN, Scheduled, Tally},
    },
    verdicts,
};

/// The judge keeps the whole history in memory.
const MINUTES_MAX: f64 = 120.0;
const VIOLATIONS_SHOWN: usize = 20;

/// Force random faults on programs and scripts that use locks, and judge the run
#[derive(clap::Args)]
pub(super) struct Torture {
    /// local, postgres, mysql, etcd, zookeeper, kubernetes, redis, redlock, bucket, minio, seaweedfs or nginx: the lab starts the servers.
    /// Or the URL of your own store: then only the clients and their connections get faults
    #[arg(long, value_name = "URL|KIND", env = "CERROJO_LAB_STORE", hide_env_values = true)]
    store: String,
    /// How long to run, up to 120. It goes on until every kind of fault has come once
    #[arg(long, value_name = "N", default_value_t = 10.0, value_parser = minutes)]
    minutes: f64,
    /// Repeats the schedule of an earlier run [default: a random one]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Mix writers with readers, permits and downgrades at the busy locks too
    #[arg(long)]
    shares: bool,
    /// Instead of locks, torture jobs that five machines run once for each period or key
    #[arg(long, conflicts_with_all = ["shares", "html"])]
    once: bool,
    /// For the project's own tests: the two lanes of client faults each have half of the kinds, so a round ends sooner
    #[arg(long, hide = true, conflicts_with = "once")]
    brief: bool,
    /// Also write a page, with a picture of the first violation
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Keep the histories and the logs, also when nothing is found
    #[arg(long)]
    keep: bool,
    /// Catches stray arguments, since clap's own error would repeat a URL with its password.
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
        let shown = if let Store::Url(_) = store { "URL".to_owned() } else { store.to_string() };
        let (minutes, shares) = (self.minutes, if self.shares { " --shares" } else { "" });
        let once = if self.once { " --once" } else { "" };
        let brief = if self.brief { " --brief" } else { "" };
        let command = format!(
            "cerrojo-lab torture --store {shown}{shares}{once}{brief} --minutes {minutes} --seed {seed}"
        );
        let length = Duration::from_secs_f64(self.minutes * 60.0);
        interrupt::listen()?;
        let (has_shares, is_brief, keeps) = (self.shares, self.brief, self.keep);
        let plan = Plan { store, length, seed, has_shares, is_brief, command, keeps };
        if self.once {
            let scheduled = once::run(&plan).map_err(failure)?;
            print_scheduled(&scheduled);
            terminal::repeat(&plan.command);
            return Ok(scheduled.ruling().into());
        }
        let tortured = torture::run(&plan).map_err(failure)?;
        print(&tortured);
        terminal::repeat(&plan.command);
        let has_failed = tortured.parts().iter().any(|part| part.failure.is_some());
        let exit = match tortured.ruling() {
            Ruling::NotDecided if has_failed => Exit::CannotRun,
            ruling => ruling.into(),
        };
        if let Some(page) = page {
            let conclusions = [busy_summary(&tortured.busy), jobs_summary(&tortured.jobs)];
            let runs = [tortured.busy.judged.run, tortured.jobs.judged.run].into_iter();
            let runs = runs.zip(conclusions).map(|(run, it)| Run { conclusion: Some(it), ..run });
            page.save_and_tell(report::page(&Vec::from_iter(runs)).as_bytes())?;
        }
        Ok(exit)
    }
}

fn failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::InvalidInput => Failure::bad_input(error.to_string()),
        _ => error.into(),
    }
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text.trim().parse().ok().filter(|minutes| (0.0..=MINUTES_MAX).contains(minutes));
    minutes.ok_or_else(|| format!("give a number from 0 to {MINUTES_MAX}, such as 10 or 0.5"))
}

/// Reads `--store`. The errors do not repeat the text, since it may have a password.
fn store(text: &str) -> Result<Store, Failure> {
    let text = text.trim().trim_matches(['"', '\'']);
    if let Ok(kind) = Kind::from_str(text.strip_suffix(':').unwrap_or(text), true) {
        return Ok(Store::Kind(kind));
    }
    if let Some((name, cloud)) = Bucket::NAMES.iter().find(|it| text.eq_ignore_ascii_case(it.0)) {
        return Ok(Store::Bucket(name, *cloud));
    }
    if text.eq_ignore_ascii_case("nginx") {
        return Ok(Store::Nginx);
    }
    if text.starts_with("memory") {
        return Err(Failure::bad_input("--store: processes cannot share `memory`; take `local`"));
    }
    if !text.contains(':') {
        let kinds = Kind::ALL.map(|kind| kind.to_string()).join(", ");
        return Err(Failure::bad_input(format!(
            "--store: give a URL, or one of {kinds}, bucket, minio, seaweedfs, nginx"
        )));
    }
    Ok(Store::Url(text.to_owned()))
}

fn print(tortured: &Tortured) {
    terminal::line("");
    for (kind, count) in &tortured.busy.faults {
        terminal::line(match count {
            Some(count) if *count < FAULTS_MIN => format!("  {kind:<22}{OPEN}{count:>6}{OPEN:#}"),
            Some(count) => format!("  {kind:<22}{count:>6}"),
            None => format!("  {DIM}{kind:<22}  not with this store{DIM:#}"),
        });
    }
    print_part("Busy locks", &busy_summary(&tortured.busy), &tortured.busy.judged);
    print_part("Jobs", &jobs_summary(&tortured.jobs), &tortured.jobs.judged);
    let (ruling, style) = (tortured.ruling(), terminal::style(tortured.ruling()));
    let readers = if tortured.busy.sharing.is_some() { " as many readers," } else { "" };
    let needs = format!(
        ": a verdict needs a whole run with {CYCLES_MIN} cycles,{readers} {FAULTS_MIN} faults of each kind \
         and {JOBS_MIN} jobs, on a machine that stalls for at most {STALLED_PERCENT_MAX} % of the time"
    );
    let needs = if ruling == Ruling::NotDecided { needs.as_str() } else { "" };
    terminal::line(format_args!("\n{style}{ruling}{style:#}{needs}."));
}

fn print_part(
    title: &str,
    summary: &str,
    Judged { run, failure, kept, stalled_percent, .. }: &Judged,
) {
    terminal::line(format_args!(
        "\n{BOLD}{title}:{BOLD:#} {summary} The machine or a server stalled for {stalled_percent} % of the time."
    ));
    let verdicts = run.verdicts();
    terminal::verdicts(&run.history, &verdicts);
    for verdict in &verdicts {
        let Some(first) = verdict.violations.first() else { continue };
        terminal::line(format_args!(
            "{BAD}What led to the first violation of {}:{BAD:#}",
            verdict.name
        ));
        verdicts::evidence(&run.history, first).iter().for_each(|line| terminal::line(Plain(line)));
    }
    if let Some(torture::Failure::Client(why) | torture::Failure::Lab(why)) = failure {
        terminal::line(format_args!("{BAD}The run ended early:{BAD:#}"));
        why.lines().for_each(|line| terminal::line(format_args!("  {}", Plain(line))));
    }
    if let Some(folder) = kept {
        terminal::line(format_args!("The history and the logs are in {}", folder.display()));
    }
}

fn busy_summary(
    Busy { cycles, unguarded_losses, stale_writes, faults, sharing, .. }: &Busy,
) -> String {
    let faults: usize = faults.values().flatten().sum();
    let shares = sharing.map(|Sharing { readers, permits, downgrades }| {
        format!(" Readers: {readers}. Holds of permits: {permits}. Downgrades: {downgrades}.")
    });
    format!(
        "{cycles} cycles, {faults} faults. Updates lost without a fence: {unguarded_losses}. \
         Writes that a fence refused: {stale_writes}.{}",
        shares.unwrap_or_default()
    )
}

fn jobs_summary(Jobs { done, by_library, by_command, .. }: &Jobs) -> String {
    let by_command = by_command.map_or(
        "The command was left out: install `cerrojo` of this version beside the lab, or on the PATH.".to_owned(),
        |steps| format!("Steps through the command: {steps}."),
    );
    format!("{done} jobs. Steps through the library: {by_library}. {by_command}")
}

fn print_scheduled(scheduled @ Scheduled { tally, faults, violations, kept }: &Scheduled) {
    let Tally { periods, keys, retries, skips, died, codes } = tally;
    terminal::line("");
    faults.iter().for_each(|(kind, count)| terminal::line(format_args!("  {kind:<22}{count:>6}")));
    let codes =
        Vec::from_iter(codes.iter().map(|(code, count)| format!("{count} with {code}"))).join(", ");
    terminal::line(format_args!(
        "\n{BOLD}Jobs that run once:{BOLD:#} Periods started: {periods}. Keys: {keys}. Retries: {retries}. Runs that died: {died}. \
         Skips: {skips}. Exits: {codes}. Violations: {}.",
        violations.len()
    ));
    for violation in violations.iter().take(VIOLATIONS_SHOWN) {
        terminal::line(format_args!("  {BAD}{}{BAD:#}", Plain(violation)));
    }
    if let Some(folder) = kept {
        terminal::line(format_args!("The starts and the logs are in {}", folder.display()));
    }
    let (ruling, style) = (scheduled.ruling(), terminal::style(scheduled.ruling()));
    let needs = (ruling == Ruling::NotDecided)
        .then(|| format!(": a verdict needs {PERIODS_MIN} started periods, and a retry"));
    terminal::line(format_args!("\n{style}{ruling}{style:#}{}.", needs.unwrap_or_default()));
}
