//! All that differs between Linux, macOS and Windows. No other module of this crate asks which system it runs on.
//!
//! `unix/` and `windows/` have the same files, with the same functions. `unix/` documents them.
//!
//! | File | Job |
//! |---|---|
//! | `channel.rs` | messages between this program's processes |
//! | `family.rs` | the command and its descendants, as the guardian and the runner control them |
//! | `launcher.rs` | how the launcher starts the command |
//! | `programs.rs` | starting and ending this program and others; the default folder |
//! | `signals.rs` | catching signals |
//! | `terminal.rs` | the terminal, and the standard streams |
//!
//! `unix/` is plain POSIX, but for two pairs of files. `procfs.rs` and `darwin.rs` list the processes. `linux.rs` uses what only
//! Linux has, and `posix.rs` does without it. With `--cfg cerrojo_posix`, Linux takes `posix.rs`, so that the tests can run it.

mod lines;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::{ffi::OsString, process::ExitCode};

use serde::{Deserialize, Serialize};

pub(crate) use self::this::{
    Watch,
    channel::{AsyncChannel, Channel, End, inherited_ends, pair},
    family::{Family, GuardianProcess, become_guardian},
    launcher::Launcher,
    programs::{
        EXAMPLE_FOLDER, NO_STATE_FOLDER, can_exit_with, check_free_files, check_line,
        close_inherited, create_folder, enter_background, exec, link_folder, our_exit_ends_all,
        parent, shell, start_in_background, state_folders, this_program,
    },
    signals::{Children, Signal, Signals, blocked, end_by},
    terminal::{
        PIECE_BYTES_MAX, Terminal, close_stderr, ends_a_wait, has_status_line, is_passed_on,
        is_stdin_readable, signal_own_group, status_width, write_stderr,
    },
};
#[cfg(unix)]
use self::unix as this;
#[cfg(windows)]
use self::windows as this;

/// A hidden first argument of this program, and the function that it selects. That gets the other arguments.
pub(crate) type Role = (&'static str, fn(&[OsString]) -> ExitCode);

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Status {
    Code(i32),
    Signal(i32),
}

/// What has happened to the command's first process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// It was stopped by this signal.
    #[cfg_attr(windows, expect(dead_code, reason = "Windows has no job control"))]
    Stopped(i32),
    Ended(Status),
}
