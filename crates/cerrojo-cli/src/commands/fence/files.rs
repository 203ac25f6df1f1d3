//! The commands of `cerrojo fence` for files, logs and state files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use cerrojo::fence::{
    FileError, PresentedToken,
    file::FencedFile,
    log::FencedLog,
    state::{State, StateFile},
};
use serde_json::json;

use super::access::{self, Shown};
use crate::{
    args::{
        AdmitArgs, AdoptArgs, FenceShowArgs, FenceWaitArgs, LowerArgs, RecordsArgs, ReplaceArgs,
        WriteArgs,
    },
    exit::Failure,
    output::{self, Output},
};

pub(super) async fn admit(args: AdmitArgs, output: Output) -> Result<(), Failure> {
    let of_file = StateFile::of(&args.state);
    if of_file.path().exists() && !args.state.exists() {
        let (file, fence) = (args.state.display(), of_file.path().display());
        return Err(Failure::usage(format!(
            "nothing was done: {file} is a fenced file; use its state file, {fence}"
        )));
    }
    if args.hold.lock.is_some() && args.store_id.is_none() {
        return Err(Failure::usage(
            "nothing was done: --lock needs --store-id or CERROJO_STORE_ID",
        ));
    }
    let fence = StateFile::at(&args.state).wait(args.busy.for_file());
    let token = args.hold.present(args.token)?;
    let site = Site::at(&args.state, &args.busy).await;
    let log = site.log.filter(|_| site.fence.path() == fence.path());
    let access = args.store_id.map(|store| args.hold.named(fence.under((token, store))));
    let state = match (log, access) {
        (Some(log), _) => log.located(admit_at_log(&log, token, &args).await).await?,
        (None, Some(access)) if token.is_reader() => access.admit_read().await?,
        (None, Some(access)) => access.admit().await?,
        (None, None) if token.is_reader() => fence.admit_read(token, None).await?,
        (None, None) => fence.admit(token, None).await?,
    };
    let purpose = if token.is_reader() { " for reading" } else { "" };
    let shown = Shown { lock: fence.lock_name().await?, ..state.into() };
    output.answer(|| format!("token {token} is admitted{purpose}"), || shown.json().into())
}

/// Admits a token at a log. Only a read of the log also checks the last record, and a read needs a store id.
async fn admit_at_log(
    log: &Log,
    token: PresentedToken,
    args: &AdmitArgs,
) -> Result<State, FileError> {
    let Some(store) = args.store_id else {
        let (path, expected) = (args.state.clone(), log.fenced.state().await?.store());
        return Err(FileError::OtherStore { path, expected, presented: None });
    };
    args.hold.named(log.fenced.under((token, store))).read().await?;
    log.fenced.state().await
}

pub(super) async fn write(args: &ReplaceArgs, output: Output) -> Result<(), Failure> {
    if args.head {
        return Err(Failure::usage(
            "nothing was written: --head is for an object, such as s3://BUCKET/KEY",
        ));
    }
    let args = &args.write;
    let (grant, bytes) = (access::writers_grant(&args.grant)?, access::stdin()?);
    let length_bytes = bytes.len();
    let file = FencedFile::at(&args.file).wait(args.busy.for_file());
    args.grant.hold.named(file.under(grant)).update(|_| bytes).await?;
    access::written(&format!("{} is written", args.file.display()), grant, length_bytes, output)
}

pub(super) async fn append(args: &WriteArgs, output: Output) -> Result<(), Failure> {
    let (grant, bytes) = (access::writers_grant(&args.grant)?, access::stdin()?);
    let length_bytes = bytes.len();
    let log = Log::at(&args.file, &args.busy);
    log.located(args.grant.hold.named(log.fenced.under(grant)).append(bytes).await).await?;
    access::written(
        &format!("{} has a new record", args.file.display()),
        grant,
        length_bytes,
        output,
    )
}

pub(super) async fn records(args: &RecordsArgs, output: Output) -> Result<(), Failure> {
    if !args.log.exists() {
        return Err(Failure::usage(format!("there is no log at {}", args.log.display())));
    }
    let log = Log::at(&args.log, &FenceWaitArgs::default());
    for record in log.located(log.fenced.records().await).await? {
        let record = record?;
        let (token, store) = (record.token.to_string(), record.store.to_string());
        let text = String::from_utf8_lossy(&record.bytes);
        if output.is_json() {
            output
                .answer(String::new, || json!({"token": token, "store_id": store, "text": text}))?;
        } else {
            output::bytes(
                &[record.bytes.strip_suffix(b"\n").unwrap_or(&record.bytes), b"\n"].concat(),
            )?;
        }
    }
    Ok(())
}

pub(super) async fn show(args: &FenceShowArgs, output: Output) -> Result<(), Failure> {
    let site = Site::at(&args.path, &FenceWaitArgs::default()).await;
    let state = match &site.log {
        Some(log) => log.located(log.fenced.state().await).await?,
        None => match site.fence.state().await {
            // A file that nobody has fenced yet.
            Err(FileError::NotAState { path }) if path == args.path && !is_emptied(&path) => {
                State::default()
            }
            state => state?,
        },
    };
    site.tell(state, output).await
}

pub(super) async fn adopt(args: &AdoptArgs, output: Output) -> Result<(), Failure> {
    let site = Site::at(&args.path, &args.busy).await.with_a_fence().await?;
    let state = match &site.log {
        Some(log) => log.located(log.fenced.adopt(args.store_id).await).await?,
        None => site.fence.adopt(args.store_id).await?,
    };
    site.tell(state, output).await
}

pub(super) async fn lower(args: &LowerArgs, output: Output) -> Result<(), Failure> {
    let site = Site::at(&args.path, &args.busy).await.with_a_fence().await?;
    let state = match &site.log {
        Some(log) => log.located(log.fenced.lower().await).await?,
        None => site.fence.lower().await?,
    };
    site.tell(state, output).await
}

/// Whether the path is a state file that lost its contents. Its lock file shows that it was a fence.
fn is_emptied(path: &Path) -> bool {
    let mut lock = path.as_os_str().to_owned();
    lock.push(".lock");
    Path::new(&lock).exists() && fs::read(path).is_ok_and(|left| left.iter().all(|byte| *byte == 0))
}

/// The fence that a path names. The path may be a log, a fenced file, or a state file.
struct Site<'a> {
    path: &'a Path,
    fence: StateFile,
    /// Set if the path names a log. A log's last record is a part of its fence.
    log: Option<Log>,
}

impl<'a> Site<'a> {
    async fn at(path: &'a Path, busy: &FenceWaitArgs) -> Self {
        let of_state =
            path.extension().is_some_and(|end| end == "fence").then(|| path.with_extension(""));
        for log_path in [Some(path), of_state.as_deref()].into_iter().flatten() {
            let log = Log::at(log_path, busy);
            if log.fenced.exists().await {
                return Self { path, fence: StateFile::of(log_path), log: Some(log) };
            }
        }
        let of_file = StateFile::of(path);
        let fence = if has_files(&of_file).await { of_file } else { StateFile::at(path) };
        Self { path, fence: fence.wait(busy.for_file()), log: None }
    }

    /// A path that is misspelt must not become a fence.
    async fn with_a_fence(self) -> Result<Self, Failure> {
        if self.log.is_some() || has_files(&self.fence).await {
            return Ok(self);
        }
        Err(Failure::usage(format!(
            "nothing was done: there is no fence at {}",
            self.path.display()
        )))
    }

    async fn tell(&self, state: State, output: Output) -> Result<(), Failure> {
        let shown = Shown { lock: self.fence.lock_name().await?, ..state.into() };
        output.answer(|| shown.sentence(self.path.display()), || shown.json().into())
    }
}

/// Whether the fence exists. If the state file was removed, the files with its readers and its lock name still count.
async fn has_files(fence: &StateFile) -> bool {
    fence.path().exists()
        || fence.state().await.is_ok_and(|state| state != State::default())
        || fence.lock_name().await.is_ok_and(|name| name.is_some())
}

struct Log {
    path: PathBuf,
    fenced: FencedLog,
}

impl Log {
    fn at(path: &Path, busy: &FenceWaitArgs) -> Self {
        Self { path: path.to_owned(), fenced: FencedLog::at(path).wait(busy.for_file()) }
    }

    /// Adds the position of the damage to an error about a damaged log.
    async fn located<T>(&self, done: Result<T, FileError>) -> Result<T, Failure> {
        if matches!(done, Err(FileError::Damaged { .. }))
            && let Ok(Some(damage)) = self.fenced.damage().await
        {
            return Err(Failure::damaged(format!("{} is damaged {damage}", self.path.display())));
        }
        Ok(done?)
    }
}
