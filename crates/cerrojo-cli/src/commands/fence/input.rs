//! What every write through a fence takes and answers: the grant, stdin, and the receipt.

use std::{
    io::{self, Read},
    os::fd::AsFd,
};

use cerrojo::fence::PresentedGrant;
use rustix::fs::OFlags;
use serde_json::json;

use crate::{
    args::FenceGrantArgs,
    exit::Failure,
    output::{self, Output},
};

/// An error begins with `outcome`.
pub(super) fn grant(args: &FenceGrantArgs, outcome: &str) -> Result<PresentedGrant, Failure> {
    let (token, store) = args.token.zip(args.store_id).ok_or_else(|| {
        Failure::usage(format!(
            "{outcome}: CERROJO_TOKEN and CERROJO_STORE_ID must both be set. Run \
             this under `cerrojo run` on a fenced store, or give --token and --store-id"
        ))
    })?;
    Ok(PresentedGrant { token: args.hold.present(token)?, store })
}

pub(super) fn writers_grant(args: &FenceGrantArgs) -> Result<PresentedGrant, Failure> {
    let grant = grant(args, "nothing was written")?;
    let read_only = |why| Failure::usage(format!("nothing was written: {why}"));
    grant.token.for_write().map(|_| grant).map_err(read_only)
}

pub(super) fn written(
    what: &str,
    PresentedGrant { token, store }: PresentedGrant,
    length_bytes: usize,
    output: Output,
) -> Result<(), Failure> {
    output.answer(|| format!("{what} with token {token}"), || {
        json!({"token": token.to_string(), "store_id": store.to_string(), "length_bytes": length_bytes})
    })
}

/// Reads all of stdin before the fence is locked, so that a slow pipe blocks no other writer.
pub(super) fn stdin() -> Result<Vec<u8>, Failure> {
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
