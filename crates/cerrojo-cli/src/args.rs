//! The command line: its commands, the arguments of the small ones, and usage errors.
//!
//! The doc comments on arguments are the text of `--help`, which `tests/snapshots` pins.

pub(crate) mod examples;
mod fence;
mod job;
mod jobs;
mod lead;
mod lock;
mod once;
#[cfg(feature = "serve")]
mod proxy;
mod run;
mod scripts;
#[cfg(feature = "serve")]
mod serve;
mod values;

use std::{ffi::OsString, path::PathBuf, str::FromStr};

use cerrojo::{LockName, OwnerId};
use clap::{
    ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand,
    error::{ContextKind, ErrorKind},
    parser::ValueSource,
};

#[cfg(feature = "postgres")]
pub(crate) use self::fence::SqlArgs;
#[cfg(feature = "object-store")]
pub(crate) use self::fence::{DeleteArgs, ReadArgs};
#[cfg(feature = "serve")]
pub(crate) use self::proxy::{ProxyArgs, ReopenArgs};
#[cfg(feature = "serve")]
pub(crate) use self::serve::ServeArgs;
pub(crate) use self::{
    fence::{
        AdmitArgs, AdoptArgs, FenceCommand, FenceGrantArgs, FenceShareArgs, FenceShowArgs,
        FenceWaitArgs, LowerArgs, RecordsArgs, ReplaceArgs, WriteArgs,
    },
    job::JobArgs,
    jobs::{JobsArgs, JobsCommand},
    lead::{LeadArgs, PAUSE_MIN},
    lock::{LockArgs, ShareArgs},
    once::OnceArgs,
    run::{OnLost, RunArgs},
    scripts::{AcquireArgs, DowngradeArgs, ReleaseArgs, RenewArgs},
};
use crate::exit;

/// Distributed locks that say what they promise
///
/// A lock name is any text of 1 to 512 bytes without control characters.
#[derive(Debug, Parser)]
#[command(name = "cerrojo", version, after_help = examples::help(examples::PROGRAM), max_term_width = 100)]
pub(crate) struct Args<C: Subcommand = Command> {
    /// The store that keeps the locks. Fenced: `local:` (this machine, default folder), `local:FOLDER`,
    /// `postgres://USER@HOST/DATABASE`, `mysql://USER@HOST/DATABASE` (also `mariadb:`),
    /// `etcd://HOST:PORT,HOST:PORT`, `zookeeper://HOST:PORT,HOST:PORT`,
    /// `kubernetes://` (the cluster of this pod or of kubectl), `kubernetes://NAMESPACE`,
    /// `s3://BUCKET/PREFIX` (also `gs:`, `az:`, `file:`). Approximate:
    /// `redis://HOST:PORT`, `redlock://HOST:PORT,HOST:PORT,HOST:PORT`. The store of a `cerrojo serve`:
    /// `https://HOST:PORT`. If the URL has a password, use CERROJO_STORE instead
    #[arg(long, global = true, env = "CERROJO_STORE", hide_env_values = true)]
    #[arg(value_name = "URL", default_value = "local:")]
    pub(crate) store: Option<String>,

    /// Print results and errors as JSON, one object per line
    #[arg(long, global = true)]
    pub(crate) json: bool,

    #[command(subcommand)]
    pub(crate) command: C,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Run(RunArgs),
    Lead(LeadArgs),
    Acquire(AcquireArgs),
    Renew(RenewArgs),
    Downgrade(DowngradeArgs),
    Release(ReleaseArgs),
    Ls(LsArgs),
    Show(ShowArgs),
    Jobs(JobsArgs),
    Break(BreakArgs),
    #[command(subcommand)]
    Fence(FenceCommand),
    #[command(subcommand)]
    Store(StoreCommand),
    /// Remove records that the store no longer needs
    Prune,
    #[cfg(feature = "serve")]
    Serve(ServeArgs),
    Lab(LabArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

// To describe all commands to clap would take a twentieth of a short run.
#[derive(Debug, Subcommand)]
enum OnlyRun {
    Run(RunArgs),
}

/// See locks break and fences hold on real servers; starts the program `cerrojo-lab`
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct LabArgs {
    /// The lab's command and options; `cerrojo lab --help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "WORDS")]
    _words: Vec<OsString>,

    // These two hide the global options, which do not apply to the lab.
    #[arg(id = "store", long = "store", hide = true)]
    _store: Option<String>,
    #[arg(id = "json", long = "json", hide = true)]
    _json: bool,
}

/// List the held locks, sorted by name, one line for each holder, with the number of waiters
#[derive(Debug, clap::Args)]
pub(crate) struct LsArgs {
    /// List only the locks whose names start with this text
    prefix: Option<Prefix>,
}

/// A prefix of lock names. `None` is the empty prefix, which matches all names.
#[derive(Clone, Debug)]
struct Prefix(Option<LockName>);

/// Show who holds a lock, who waits for it, and how its job last ran; exits with 1 when nobody holds it
#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// The lock name
    pub(crate) name: LockName,

    /// Print who leads, which is the exclusive holder, and then each change until a signal comes
    #[arg(short, long)]
    pub(crate) follow: bool,

    /// With --follow, ask the store this often [default: 100ms]
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "follow")]
    pub(crate) every: Option<std::time::Duration>,
}

/// Take a lock from all its holders, or remove a waiter; exits with 1 when there is none
///
/// A holder can no longer renew and sees the lease as lost. The lock is free when the holder releases it or its
/// validity ends.
#[derive(Debug, clap::Args)]
pub(crate) struct BreakArgs {
    /// The lock name
    pub(crate) name: LockName,

    /// Take it only from this holder, whose id `show --json` prints as `owner`; exits with 1 if there is no such holder
    #[arg(long, value_name = "ID", value_parser = holder_id)]
    pub(crate) holder: Option<String>,

    /// Leave the holders alone, and remove the waiter with this id, which `show` prints. Its command exits with 75
    #[arg(long, value_name = "ID", value_parser = holder_id, conflicts_with_all = ["holder", "now"])]
    pub(crate) waiter: Option<String>,

    /// Confirm the break
    #[arg(long)]
    pub(crate) yes: bool,

    /// Free the lock at once, though the holder may still be working: then only a fence protects the resource
    #[arg(long)]
    pub(crate) now: bool,
}

/// Set up a store
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    Init(InitArgs),
}

/// Create a store, or bring its tables up to date
///
/// For `postgres://`: the role in the URL creates the schema, its tables and functions in one transaction, and owns
/// them. For `mysql://`: creates one table in the URL's database.
/// For `s3://`, `gs://`, `az://` and `file://`: tries conditional writes, refuses a server that ignores them, and
/// writes the store's id. Other stores need no set-up: they are only opened, which creates the folder of `local:`.
///
/// This is safe to run again at any time, also while the store is in use.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct InitArgs {
    /// Let this role use the locks, with the least privileges needed; may be repeated. In MySQL: USER or USER@HOST
    #[arg(long, value_name = "ROLE")]
    pub(crate) grant: Vec<String>,

    /// Print the SQL instead of running it; no connection is made
    #[arg(long)]
    pub(crate) print: bool,
}

/// Print a completion script for a shell
///
/// For bash: source <(cerrojo completions bash)
#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

/// Print the man page, or write one for each command
#[derive(Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// Write the pages of all commands into this folder, which is created if missing
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
}

impl Args {
    /// Parses the command line. `store` is `None` if the user has named no store.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let may_be_run = std::env::args_os().any(|word| word == "run");
        // Help and errors come from the whole command line.
        let run = may_be_run.then(|| Args::<OnlyRun>::command().try_get_matches().ok()).flatten();
        Self::of(&run.map_or_else(|| Self::command().try_get_matches(), Ok)?)
    }

    fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_named = names_a_store(matches);
        let args = Self::from_arg_matches(matches)?;
        Ok(Self { store: args.store.filter(|_| is_named), ..args })
    }
}

/// Whether a store is named before the subcommand, after it, or in the environment.
fn names_a_store(matches: &ArgMatches) -> bool {
    matches.value_source("store") != Some(ValueSource::DefaultValue)
        || matches.subcommand().is_some_and(|(_, below)| names_a_store(below))
}

impl Command {
    /// The lock options of a command that acquires.
    pub(crate) fn lock_args(&self) -> Option<&LockArgs> {
        match self {
            Self::Run(run) => Some(&run.lock_args),
            Self::Acquire(acquire) => Some(&acquire.lock_args),
            _ => None,
        }
    }

    /// Whether the command is `serve` or `fence proxy`, which use all cores and log each change.
    pub(crate) fn is_server(&self) -> bool {
        match self {
            #[cfg(feature = "serve")]
            Self::Serve(_) | Self::Fence(FenceCommand::Proxy(_)) => true,
            _ => false,
        }
    }

    /// Whether the command creates a missing store.
    pub(crate) fn creates_a_store(&self) -> bool {
        match self {
            Self::Run(_) | Self::Lead(_) | Self::Acquire(_) => true,
            Self::Store(StoreCommand::Init(init)) => !init.print,
            Self::Fence(_) => false,
            _ => self.is_server(),
        }
    }
}

impl LsArgs {
    pub(crate) fn prefix(&self) -> Option<&LockName> {
        self.prefix.as_ref()?.0.as_ref()
    }
}

impl FromStr for Prefix {
    type Err = cerrojo::InvalidName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = Some(text).filter(|text| !text.is_empty());
        name.map(str::parse).transpose().map(Self)
    }
}

/// A whole owner id is a secret, so only its first digits are kept.
fn holder_id(text: &str) -> Result<String, &'static str> {
    match text.parse::<OwnerId>() {
        Ok(owner) => Ok(owner.short()),
        Err(_) if text.is_empty() => Err("the id is empty: was a variable empty?"),
        Err(_) => Ok(text.to_owned()),
    }
}

/// Whether a command line that cannot be parsed wants its error as JSON.
pub(crate) fn asks_for_json(mut words: impl Iterator<Item = OsString>) -> bool {
    words.by_ref().take_while(|word| word != "--").any(|word| word == "--json")
}

/// The text of a usage error that clap has found. It always begins with `error: `, so that it is printed with its line
/// breaks.
pub(crate) fn usage_text(error: &clap::Error) -> String {
    let text = without_url(error);
    match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            format!("error: a command is missing\n\n{text}")
        }
        ErrorKind::UnknownArgument if is_command_without_dashes(error) => {
            let command = if text.contains("Usage: cerrojo lead") { "lead" } else { "run" };
            let tip =
                format!("put `--` before the command, as in `cerrojo {command} NAME -- COMMAND`");
            text.replacen("\nUsage:", &format!("\n  tip: {tip}\n\nUsage:"), 1)
        }
        _ => text,
    }
}

/// A URL in the wrong place may have a password, so only its scheme is shown.
fn without_url(error: &clap::Error) -> String {
    let wrong =
        [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand];
    let words = wrong.into_iter().filter_map(|kind| error.get(kind)).map(ToString::to_string);
    words.fold(error.render().to_string(), |text, word| match word.split_once("://") {
        Some((scheme, _)) => text.replace(&word, &format!("{scheme}://...")),
        None => text,
    })
}

/// `flock` and `etcdctl lock` take their command without `--`.
fn is_command_without_dashes(error: &clap::Error) -> bool {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    context(ContextKind::Usage).contains("<CMD>")
        && !context(ContextKind::InvalidArg).starts_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        <Args>::command().debug_assert();
    }

    #[test]
    fn a_store_is_named_before_the_command_or_behind_it() {
        let store = |line: &str| {
            let matches = <Args>::command().mut_arg("store", |store| store.env(None::<&str>));
            Args::of(&matches.try_get_matches_from(line.split(' ')).unwrap()).unwrap().store
        };
        assert_eq!(store("cerrojo ls"), None);
        assert_eq!(store("cerrojo store init"), None);
        for line in ["--store local: ls", "ls --store local:", "store init --store local:"] {
            assert_eq!(store(&format!("cerrojo {line}")).as_deref(), Some("local:"), "{line}");
        }
    }

    #[test]
    fn json_is_asked_for_before_the_command_only() {
        let asks = |line: &str| asks_for_json(line.split(' ').map(OsString::from));
        assert!(asks("cerrojo --json ls"));
        assert!(!asks("cerrojo run x -- jq --json"));
    }
}
