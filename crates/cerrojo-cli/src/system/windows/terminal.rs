//! The console, and the standard streams. All processes of a console share it, so there is nothing to lend and no job control.

use std::{
    fs::File,
    io::{self, Write},
    os::windows::io::{AsRawHandle, IntoRawHandle},
    time::Duration,
};

use winapi_util::console::{Console, screen_buffer_info};
use windows_sys::Win32::System::Console::{
    FreeConsole, GetConsoleProcessList, GetStdHandle, STD_ERROR_HANDLE, SetStdHandle,
};

use super::{
    calls::{checked, owned},
    signals::Signal,
};

#[derive(Debug)]
pub(crate) struct Terminal;

impl Terminal {
    pub(crate) fn open() -> Self {
        Self
    }

    pub(crate) fn lend_at_start(&mut self, _group: u32) {}

    pub(crate) fn may_have_sent(&self, _signal: Signal) -> bool {
        false
    }

    pub(crate) fn follow_stop(&mut self, _signal: i32, _group: u32) -> Option<Signal> {
        None
    }

    pub(crate) fn take_back(&mut self) {}

    pub(crate) fn take_back_and_reset(&mut self) {}
}

pub(crate) fn ends_a_wait(_signal: Signal) -> bool {
    true
}

/// The command has got the other events from the console. Ctrl-Break may have been sent to our group alone.
pub(crate) fn is_passed_on(signal: Signal) -> bool {
    signal == Signal::TERM
}

pub(crate) fn signal_own_group(_signal: Signal) {}

pub(super) fn has_console() -> bool {
    let mut first = 0;
    // SAFETY: the call writes at most one id.
    unsafe { GetConsoleProcessList(&raw mut first, 1) > 0 }
}

/// The console follows escape sequences only if it is told to.
pub(crate) fn has_status_line() -> bool {
    Console::stderr().and_then(|mut console| console.set_virtual_terminal_processing(true)).is_ok()
}

pub(crate) fn status_width() -> Option<usize> {
    screen_buffer_info(winapi_util::HandleRef::stderr()).ok()?.size().0.try_into().ok()
}

/// Windows promises no length that a pipe keeps together, so each line has a write of its own.
pub(crate) const PIECE_BYTES_MAX: usize = 0;

/// The standard library turns the text into what a console takes.
pub(crate) fn write_stderr(text: &[u8], _limit: Option<Duration>) {
    drop(io::stderr().write_all(text));
}

/// Also leaves the console, whose end would otherwise end this process.
pub(crate) fn close_stderr() -> io::Result<()> {
    close_stream(STD_ERROR_HANDLE)?;
    // SAFETY: no stream of this process is the console's any more. Without a console the call fails, and changes nothing.
    unsafe { FreeConsole() };
    Ok(())
}

/// Puts NUL in the place of a standard stream.
pub(super) fn close_stream(stream: u32) -> io::Result<()> {
    let null = File::options().read(true).write(true).open("NUL")?;
    // SAFETY: the standard library looks a stream up for each use, so nothing keeps the old handle. It may be missing.
    unsafe {
        let old = GetStdHandle(stream);
        checked(SetStdHandle(stream, null.into_raw_handle()))?;
        drop(owned(old));
    }
    Ok(())
}

/// A missing stream would read as empty.
pub(crate) fn is_stdin_readable() -> io::Result<bool> {
    Ok(!io::stdin().as_raw_handle().is_null())
}
