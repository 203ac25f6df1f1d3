//! Explains why a program did not start when the system only reports "no such file".

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, BufRead, BufReader, ErrorKind, Read},
    path::{Path, PathBuf},
};

/// The longest first line that Linux reads.
const LINE_MAX_BYTES: u64 = 256;

/// Replaces a "not found" error by its reason, if the program's file exists.
pub(super) fn explained(program: &OsStr, error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::NotFound {
        return error;
    }
    let file = find(program).and_then(|path| Some((first_line(&path).ok()?, path)));
    match file {
        Some((line, path)) => io::Error::new(ErrorKind::NotFound, reason(&path, &line)),
        None => error,
    }
}

/// Searches for the program as the system does.
fn find(program: &OsStr) -> Option<PathBuf> {
    let path = Path::new(program);
    if path.components().count() > 1 {
        return path.is_file().then(|| path.to_owned());
    }
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.is_file())
}

fn first_line(path: &Path) -> io::Result<Vec<u8>> {
    let mut line = vec![];
    BufReader::new(File::open(path)?).take(LINE_MAX_BYTES).read_until(b'\n', &mut line)?;
    Ok(line)
}

/// The file exists, so its interpreter or loader is missing.
fn reason(path: &Path, line: &[u8]) -> String {
    let path = path.display();
    let Some(interpreter) = line.strip_prefix(b"#!") else {
        return format!(
            "{path} exists, but its dynamic loader does not: the program was built for another system"
        );
    };
    let interpreter = String::from_utf8_lossy(interpreter);
    if interpreter.trim_end_matches('\n').ends_with('\r') {
        let path = path.to_string().replace('\'', r"'\''");
        return format!(
            "the script's first line ends with a carriage return. To remove Windows line \
             endings: sed -i 's/\\r$//' '{path}'"
        );
    }
    let interpreter = interpreter.split_whitespace().next().unwrap_or_default();
    format!("the interpreter `{interpreter}` in the script's first line does not exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_says_what_is_missing() {
        let cases = [
            (&b"#!/bin/sh\r\n"[..], "carriage return"),
            (b"#!/bin/sh\r", "carriage return"),
            (b"#! /opt/python -u\n", "`/opt/python` in the script's first line does not exist"),
            (b"\x7fELF", "loader"),
        ];
        for (line, wanted) in cases {
            let reason = reason(Path::new("a.sh"), line);
            assert!(reason.contains(wanted), "{reason}");
        }
    }

    #[test]
    fn a_missing_file_keeps_the_systems_error() {
        let error = explained(OsStr::new("./nowhere"), io::Error::from_raw_os_error(2));
        assert_eq!(error.raw_os_error(), Some(2));
    }
}
