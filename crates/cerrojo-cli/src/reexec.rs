//! Starts this program again as guardian, launcher or background holder. Some of these processes outlive their parent.

use std::{fs, io, os::unix::process::CommandExt, path::Path, process::Command};

use nix::unistd;

/// The path of the running program, even if its file has been replaced.
const THIS_PROGRAM: &str = "/proc/self/exe";

/// A command that starts this program with the hidden first argument that selects its role.
pub(crate) fn this_program(hidden: &str) -> io::Result<Command> {
    if !Path::new(THIS_PROGRAM).exists() {
        return Err(io::Error::other(
            "/proc is not mounted here, and it is needed to find processes",
        ));
    }
    if !Path::new("/dev/null").exists() {
        return Err(io::Error::other("/dev/null is missing here: mount /dev"));
    }
    let mut command = Command::new(THIS_PROGRAM);
    command.arg0("cerrojo").arg(hidden);
    Ok(command)
}

/// Closes all descriptors but stdin, stdout and stderr, so that the reader of an inherited pipe does not wait for us.
/// Call this only while the process has no descriptors of its own.
pub(crate) fn close_inherited() -> io::Result<()> {
    let names: Vec<_> = fs::read_dir("/proc/self/fd")?.flatten().map(|e| e.file_name()).collect();
    let open = names.iter().filter_map(|name| name.to_str()?.parse::<i32>().ok());
    for descriptor in open.filter(|descriptor| *descriptor > 2) {
        // The descriptor that listed the folder is closed already.
        let _ = unistd::close(descriptor);
    }
    Ok(())
}
