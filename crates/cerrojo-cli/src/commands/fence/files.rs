//! The commands of `cerrojo fence` for files, logs and state files.

use std::{
    fs,
    io::{self, Read},
    os::fd::AsFd,
    path::Path,
};

use cerrojo::{
    StoreId,
    fence::{
        FileError, PresentedToken,
        file::FencedFile,
        log::FencedLog,
        state::{State, StateFile},
    },
};
use rustix::fs::OFlags;
use serde_json::{Value, json};

use crate::{
    args::{AdmitArgs, AdoptArgs, FenceShowArgs, RecordsArgs, WriteArgs},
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
    let fence = StateFile::at(args.state).wait(args.busy.wait);
    let token = args.hold.present(args.token)?;
    let (state, purpose) = if token.is_reader() {
        (fence.admit_read(token, args.store_id).await?, " for reading")
    } else {
        (fence.admit(token, args.store_id).await?, "")
    };
    output.answer(|| format!("token {token} is admitted{purpose}"), || json(state))
}

pub(super) async fn write(args: WriteArgs, output: Output) -> Result<(), Failure> {
    let (token, store) = grant(&args)?;
    let bytes = stdin()?;
    let length_bytes = bytes.len();
    let file = FencedFile::at(&args.file).wait(args.busy.wait);
    file.under((token, store)).update(|_| bytes).await?;
    written("is written", &args, length_bytes, output)
}

pub(super) async fn append(args: WriteArgs, output: Output) -> Result<(), Failure> {
    let (grant, bytes) = (grant(&args)?, stdin()?);
    let length_bytes = bytes.len();
    FencedLog::at(&args.file).wait(args.busy.wait).under(grant).append(bytes).await?;
    written("has a new record", &args, length_bytes, output)
}

fn written(
    what: &str,
    args: &WriteArgs,
    length_bytes: usize,
    output: Output,
) -> Result<(), Failure> {
    let (token, store) = grant(args)?;
    let sentence = || format!("{} {what} with token {token}", args.file.display());
    output.answer(sentence, || {
        json!({"token": token.to_string(), "store_id": store.to_string(), "length_bytes": length_bytes})
    })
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

fn grant(args: &WriteArgs) -> Result<(PresentedToken, StoreId), Failure> {
    let (token, store) = args.token.zip(args.store_id).ok_or_else(|| {
        Failure::usage(
            "nothing was written: CERROJO_TOKEN and CERROJO_STORE_ID must both be set. Run \
             this under `cerrojo run` on a fenced store, or give --token and --store-id",
        )
    })?;
    let read_only = |why| Failure::usage(format!("nothing was written: {why}"));
    Ok((args.hold.present(token)?.for_write().map_err(read_only)?, store))
}

/// Reads all of stdin before the fence is locked, so that a slow pipe blocks no other writer.
fn stdin() -> Result<Vec<u8>, Failure> {
    let unread = |error| Failure::system("nothing was written: stdin cannot be read", error);
    if !is_readable(std::io::stdin()).map_err(unread)? {
        return Err(Failure::usage(
            "nothing was written: stdin is closed. To empty the file, use < /dev/null",
        ));
    }
    let mut bytes = Vec::new();
    std::io::stdin().lock().read_to_end(&mut bytes).map_err(unread)?;
    Ok(bytes)
}

/// A write-only descriptor would read as empty.
fn is_readable(stdin: impl AsFd) -> io::Result<bool> {
    let mode = rustix::fs::fcntl_getfl(&stdin)? & OFlags::RWMODE;
    Ok(mode != OFlags::WRONLY && !output::was_closed(stdin)?)
}

pub(super) async fn show(args: &FenceShowArgs, output: Output) -> Result<(), Failure> {
    let state = match fence_at(&args.path).state().await {
        // A file that nobody has fenced yet.
        Err(FileError::NotAState { path }) if path == args.path && !is_emptied(&path) => {
            State::default()
        }
        state => state?,
    };
    output.answer(|| sentence(&args.path, state), || json(state))
}

pub(super) async fn adopt(args: &AdoptArgs, output: Output) -> Result<(), Failure> {
    let fence = fence_at(&args.path).wait(args.busy.wait);
    if !fence.path().exists() {
        let path = args.path.display();
        return Err(Failure::usage(format!("nothing was done: there is no fence at {path}")));
    }
    let state = fence.adopt(args.store_id).await?;
    output.answer(|| sentence(&args.path, state), || json(state))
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

fn sentence(path: &Path, state: State) -> String {
    let path = path.display();
    let greatest = match (state.highest(), state.store()) {
        (0, None) => format!("{path}: no token was admitted yet"),
        (0, Some(store)) => format!("{path}: no token of store {store} was admitted yet"),
        (highest, None) => format!("{path}: token {highest} is the greatest, of no named store"),
        (highest, Some(store)) => {
            format!("{path}: token {highest} of store {store} is the greatest")
        }
    };
    match state.written() {
        written if written == state.highest() => greatest,
        0 => format!("{greatest}; it is a reader's, and no writer was admitted yet"),
        written => format!("{greatest}; it is a reader's, and {written} is the greatest writer's"),
    }
}

/// Tokens are strings, as everywhere.
fn json(state: State) -> Value {
    let token = |number: u64| (number > 0).then(|| number.to_string());
    json!({
        "token": token(state.highest()),
        "written_token": token(state.written()),
        "store_id": state.store().map(|store| store.to_string()),
    })
}
