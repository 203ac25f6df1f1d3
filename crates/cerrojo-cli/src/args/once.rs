//! The options by which `cerrojo run` runs a job once.

use cerrojo::{Once, UtcTime};

use super::values::duration;
use crate::exit::Failure;

const HEADING: &str = "Run once";

/// How often the command runs, on all machines together.
#[derive(Debug, clap::Args)]
pub(crate) struct OnceArgs {
    /// Run once for each time of this crontab expression, such as '30 2 * * *'. The other machines exit with 0. The
    /// command gets CERROJO_PERIOD and CERROJO_ATTEMPT
    #[arg(long, value_name = "CRON", group = "once", help_heading = HEADING)]
    once_at: Option<String>,

    /// The time zone of --once-at, such as Europe/Madrid [default: this machine's]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    zone: Option<String>,

    /// Run once in each interval of this length, such as 15m or 1d, counted from the Unix epoch; otherwise as --once-at
    #[arg(long, value_name = "DURATION", value_parser = interval, group = "once", help_heading = HEADING)]
    once_per: Option<Once>,

    /// Run unless a run for this key has succeeded. The other machines wait for that, and one repeats a run that failed
    /// or died. The command gets CERROJO_KEY and CERROJO_ATTEMPT
    #[arg(long, value_name = "KEY", value_parser = Once::for_key, group = "once", help_heading = HEADING)]
    once_for: Option<Once>,

    /// Stand by while another machine runs this period, and take over if it fails or dies: N times at most, and only until
    /// the next period begins [default: 0]
    #[arg(long, value_name = "N", conflicts_with = "nonblock", help_heading = HEADING)]
    pub(crate) retries: Option<u32>,

    /// The program's start, which fixes the period.
    #[arg(skip = UtcTime::now())]
    pub(crate) started_at: UtcTime,
}

impl OnceArgs {
    /// `None`: the command runs each time.
    pub(super) fn get(&self) -> Result<Option<Once>, Failure> {
        let once = match (&self.once_at, &self.zone) {
            (None, None) => self.once_per.as_ref().or(self.once_for.as_ref()).cloned(),
            (None, Some(_)) => return Err(Failure::usage("--zone needs --once-at")),
            (Some(cron), zone) => {
                let once =
                    zone.as_ref().map_or_else(|| Once::at(cron), |zone| Once::at_in(cron, zone));
                Some(once.map_err(|why| Failure::usage(format!("--once-at '{cron}': {why}")))?)
            }
        };
        match (self.retries, &self.once_for) {
            (Some(_), Some(_)) => Err(Failure::usage(
                "with --once-for, a run that fails is always repeated: leave out --retries",
            )),
            (Some(_), None) if once.is_none() => {
                Err(Failure::usage("--retries needs --once-at or --once-per"))
            }
            _ => Ok(once),
        }
    }
}

fn interval(text: &str) -> Result<Once, String> {
    Once::per(duration(text)?).map_err(|why| why.to_string())
}
