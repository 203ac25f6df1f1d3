//! A network namespace with nothing but a loopback device. There a server can have any port and address.

use std::{env, path::Path, process::Command};

use cerrojo_testbed::Process;
use cerrojo_tests::LONG;

use super::{Files, command, program::PROGRAM};

pub(crate) struct Island {
    keeper: Process,
    /// The working folder and the home of all that runs here.
    pub(crate) files: Files,
}

impl Island {
    pub(crate) const PROGRAMS: &[&str] = &["unshare", "nsenter", "ip", "curl", "openssl"];

    pub(crate) fn new() -> Self {
        let mut unshare = command("unshare");
        unshare.args(["--map-root-user", "--net", "sh", "-c"]).env("PATH", path());
        let keeper =
            Process::spawn(unshare.arg("ip link set lo up && echo up && exec cat")).unwrap();
        assert_eq!(keeper.line(LONG).unwrap(), "up");
        Self { keeper, files: Files::new() }
    }

    /// Starts one command of the shell, which is killed when the result is dropped.
    pub(crate) fn start(&self, line: &str) -> Process {
        Process::spawn(&mut self.shell(&format!("exec {line}"))).unwrap()
    }

    /// The output of a script that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        let output = self.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = command("nsenter");
        shell.args(["--target", &self.keeper.id().to_string()]);
        shell.args(["--user", "--net", "--preserve-credentials", "sh", "-ec", script]);
        shell.current_dir(self.files.folder()).env("HOME", self.files.folder());
        shell.env("PATH", path()).env_remove("XDG_STATE_HOME");
        shell
    }
}

/// With the program under test, and with the folder of `ip`.
fn path() -> String {
    let ours = Path::new(PROGRAM).parent().unwrap().display();
    format!("{ours}:{}:/usr/sbin", env::var("PATH").unwrap())
}
