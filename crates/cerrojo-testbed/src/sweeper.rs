//! The clean-up after a process that ends without its drops.

use std::{
    fs,
    io::{self, Write},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
};

use tempfile::TempDir;

/// A shell that waits for the end of its input. That comes when this process ends, whichever thread started it.
static SWEEPER: Mutex<Option<Child>> = Mutex::new(None);

/// From now on, no server, [`Process`](crate::Process) or [`temporary_folder`] outlives this process, even if it is killed.
///
/// A small process of its own waits for our end. Then it kills them, frozen or not, with their children, and removes the
/// folders. Servers no longer get the signals for our process group, such as Ctrl-C. A second call changes nothing.
///
/// # Errors
///
/// When `sh` cannot be started.
pub fn sweep_at_exit() -> io::Result<()> {
    let mut sweeper = sweeper();
    if sweeper.is_none() {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", include_str!("../shims/sweeper.sh"), "testbed-sweeper"]).current_dir("/");
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Not ended by a signal to our group.
        *sweeper = Some(shell.process_group(0).spawn()?);
    }
    Ok(())
}

/// A folder that is removed when it is dropped, or else by [`sweep_at_exit`].
///
/// # Errors
///
/// When it cannot be made.
pub fn temporary_folder(prefix: &str) -> io::Result<TempDir> {
    temporary_folder_in(&std::env::temp_dir(), prefix)
}

pub(crate) fn temporary_folder_in(place: &Path, prefix: &str) -> io::Result<TempDir> {
    let folder = tempfile::Builder::new().prefix(prefix).tempdir_in(place)?;
    let path = folder.path().as_os_str().as_bytes();
    // The sweeper reads lines, so the first line of such a path would name another folder.
    if !path.contains(&b'\n') {
        tell(|| Some([b"folder ", path, b"\n"].concat()));
    }
    Ok(folder)
}

/// A folder for a static, which is never dropped. It is removed when this process has ended, however it ends, also without
/// [`sweep_at_exit`].
#[derive(Debug)]
pub(crate) struct LastingFolder {
    folder: TempDir,
    _sweeper: Child,
}

impl LastingFolder {
    pub(crate) fn of(folder: TempDir) -> io::Result<Self> {
        let mut sweeper = Command::new("sh");
        sweeper.args(["-c", "cat; rm -rf -- \"$1\"", "testbed-sweeper"]).arg(folder.path());
        sweeper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Not ended by the Ctrl-C that ends us.
        Ok(Self { folder, _sweeper: sweeper.process_group(0).spawn()? })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// Where there is a sweeper, a server gets a process group of its own. A signal to our group would end PostgreSQL's first
/// process, and hide its frozen children from the sweeper.
pub(crate) fn shield(server: &mut Command) -> &mut Command {
    if sweeper().is_some() { server.process_group(0) } else { server }
}

/// Notes a child that has not been reaped.
pub(crate) fn note_process(id: u32) {
    tell(|| Some(format!("process {id} {}\n", start_time(id)?).into_bytes()));
}

fn start_time(id: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(19).map(str::to_owned)
}

fn tell(line: impl FnOnce() -> Option<Vec<u8>>) {
    if let Some(input) = sweeper().as_mut().and_then(|shell| shell.stdin.as_mut())
        && let Some(line) = line()
    {
        // If somebody has killed the sweeper, the drops still clean up.
        drop(input.write_all(&line));
    }
}

fn sweeper() -> MutexGuard<'static, Option<Child>> {
    SWEEPER.lock().unwrap_or_else(PoisonError::into_inner)
}
