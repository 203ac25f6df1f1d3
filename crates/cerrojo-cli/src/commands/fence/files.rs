//! The commands of `cerrojo fence` for files, logs and state files.

use std::{fs, path::Path};

use cerrojo::fence::{
    FileError,
    file::FencedFile,
    log::FencedLog,
    state::{State, StateFile},
};
use serde_json::json;

use super::{input, state::Shown};
use crate::{
    args::{AdmitArgs, AdoptArgs, FenceShowArgs, RecordsArgs, ReplaceArgs, WriteArgs},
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
    let fence = StateFile::at(args.state).wait(args.busy.for_file());
    let token = args.hold.present(args.token)?;
    let (state, purpose) = if token.is_reader() {
        (fence.admit_read(token, args.store_id).await?, " for reading")
    } else {
        (fence.admit(token, args.store_id).await?, "")
    };
    output.answer(
        || format!("token {token} is admitted{purpose}"),
        || Shown::from(state).json().into(),
    )
}

pub(super) async fn write(args: &ReplaceArgs, output: Output) -> Result<(), Failure> {
    if args.head {
        return Err(Failure::usage(
            "nothing was written: --head is for an object, such as s3://BUCKET/KEY",
        ));
    }
    let args = &args.write;
    let (grant, bytes) = (input::writers_grant(&args.grant)?, input::stdin()?);
    let length_bytes = bytes.len();
    FencedFile::at(&args.file).wait(args.busy.for_file()).under(grant).update(|_| bytes).await?;
    input::written(&format!("{} is written", args.file.display()), grant, length_bytes, output)
}

pub(super) async fn append(args: WriteArgs, output: Output) -> Result<(), Failure> {
    let (grant, bytes) = (input::writers_grant(&args.grant)?, input::stdin()?);
    let length_bytes = bytes.len();
    FencedLog::at(&args.file).wait(args.busy.for_file()).under(grant).append(bytes).await?;
    input::written(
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
    for record in FencedLog::at(&args.log).records().await? {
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
    let state = match fence_at(&args.path).state().await {
        // A file that nobody has fenced yet.
        Err(FileError::NotAState { path }) if path == args.path && !is_emptied(&path) => {
            State::default()
        }
        state => state?,
    };
    tell(&args.path, state, output)
}

pub(super) async fn adopt(args: &AdoptArgs, output: Output) -> Result<(), Failure> {
    let fence = fence_at(&args.path).wait(args.busy.for_file());
    if !fence.path().exists() {
        let path = args.path.display();
        return Err(Failure::usage(format!("nothing was done: there is no fence at {path}")));
    }
    let state = fence.adopt(args.store_id).await?;
    tell(&args.path, state, output)
}

/// Whether the path is a state file that lost its contents. Its lock file shows that it was a fence.
fn is_emptied(path: &Path) -> bool {
    let mut lock = path.as_os_str().to_owned();
    lock.push(".lock");
    Path::new(&lock).exists() && fs::read(path).is_ok_and(|left| left.iter().all(|byte| *byte == 0))
}

/// The fence of the file, if the file has one. Otherwise the path is a state file itself.
fn fence_at(path: &Path) -> StateFile {
    let of_file = StateFile::of(path);
    if of_file.path().exists() { of_file } else { StateFile::at(path) }
}

fn tell(path: &Path, state: State, output: Output) -> Result<(), Failure> {
    let shown = Shown::from(state);
    output.answer(|| shown.sentence(path.display()), || shown.json().into())
}
