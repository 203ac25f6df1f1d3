//! How the shell example starts and ends its command.
//!
//! Its output ends only when each process of the command has ended.

use std::process::Command;

use cerrojo_testbed::Process;
use cerrojo_tests::{LONG, lock_server::LockServer};
use serde_json::json;

use super::{
    language::Example,
    scene::NAME,
    servers::{lock, post, server},
};

pub(crate) fn ends_a_command_that_makes_its_own_process_group(example: &Example) {
    let server = server();
    let command = ["timeout", "600", "sh", "-c", "echo holding; read -r line"];
    let script = holding(&mut hold(example, &server, &command));
    script.terminate().unwrap();
    assert_eq!(end(script).0, Some(143));
}

pub(crate) fn ends_its_command_when_its_watcher_is_killed(example: &Example) {
    let server = server();
    let work = r#"read -r _ _ _ watcher _ </proc/$PPID/stat
kill -KILL "$watcher"; echo holding; read -r line"#;
    let mut command = hold(example, &server, &["sh", "-c", work]);
    let script = holding(command.env("CERROJO_TTL_SECONDS", "8"));
    post(&server, "break", json!({}));
    assert_eq!(end(script).0, Some(1));
}

pub(crate) fn ends_its_command_when_its_watcher_is_stopped(example: &Example) {
    let server = server();
    let work = r#"read -r _ _ _ watcher _ </proc/$PPID/stat
kill -STOP "$watcher" "$PPID"; echo holding; read -r line"#;
    let script = holding(&mut hold(example, &server, &["sh", "-c", work]));
    post(&server, "break", json!({"now": true}));
    assert_eq!(end(script).0, Some(1));
}

pub(crate) fn releases_when_the_group_of_its_command_is_killed(example: &Example) {
    let server = server();
    let (code, said) = run(&mut hold(example, &server, &["sh", "-c", "kill -KILL 0"]));
    assert_eq!(code, Some(137), "{said}");
    assert_eq!(lock(&server)["held"], false);
}

pub(crate) fn runs_only_programs_and_not_its_functions_or_builtins(example: &Example) {
    let server = server();
    for command in [["run", "true"], ["finish", "now"], ["exec", "true"], ["exit", "3"]] {
        let (code, said) = run(&mut hold(example, &server, &command));
        assert_eq!(code, Some(127), "{command:?}: {said}");
        assert_eq!(lock(&server)["held"], false);
    }
}

pub(crate) fn gives_its_command_the_environment_of_its_caller(example: &Example) {
    let server = server();
    let names = "name url token owner server servers folder ttl bearer line now work caller";
    let value = "('a' \"$b\"\\\n)";
    let work = format!("printenv {names} && run");
    let mut command = hold(example, &server, &["bash", "-c", &work]);
    command.envs(names.split(' ').map(|name| (name, value)));
    let (code, said) = run(command.env("BASH_FUNC_run%%", "() { echo mine; }"));
    assert_eq!(said, format!("{value}\n").repeat(names.split(' ').count()) + "mine");
    assert_eq!(code, Some(0));
}

pub(crate) fn leaves_exported_shell_options_to_its_command(example: &Example) {
    let server = server();
    let work = ["bash", "-c", "echo $SHELLOPTS $BASHOPTS; printenv caller now; exit 3"];
    for options in ["hashall", "allexport:noclobber:pipefail", "errexit:nounset:posix"] {
        let options = [("SHELLOPTS", options), ("BASHOPTS", "nullglob")];
        let alone = run(Command::new(work[0]).args(&work[1..]).envs(options));
        assert_eq!(run(hold(example, &server, &work).envs(options)), alone);
        assert_eq!(lock(&server)["held"], false);
    }
}

pub(crate) fn refuses_a_wait_that_is_no_whole_number(example: &Example) {
    let server = server();
    let wait = |wait| run(hold(example, &server, &["true"]).env("CERROJO_WAIT_SECONDS", wait));
    for wrong in ["0.5", "10s"] {
        let refusal = "failed: CERROJO_WAIT_SECONDS must be a whole number";
        assert_eq!(wait(wrong), (Some(2), refusal.to_owned()));
    }
    assert_eq!(wait("090").0, Some(0));
}

fn hold(example: &Example, server: &LockServer, work: &[&str]) -> Command {
    // Another shell would drop an exported function.
    let mut command = Command::new("bash");
    command.args(["-c", r#"exec "$@" 2>&1"#, "example"]).arg(example.file()).arg(NAME).args(work);
    command.env("CERROJO_URL", server.url()).env_remove("CERROJO_BEARER");
    command.envs([("CERROJO_TTL_SECONDS", "600"), ("no_proxy", "127.0.0.1")]);
    command
}

fn holding(command: &mut Command) -> Process {
    let script = Process::spawn(command).unwrap();
    while script.line(LONG).unwrap() != "holding" {}
    script
}

fn run(command: &mut Command) -> (Option<i32>, String) {
    end(Process::spawn(command).unwrap())
}

/// Waits for the script's end, while its input stays open. Returns the exit code and the output.
fn end(mut script: Process) -> (Option<i32>, String) {
    let said = script.rest(LONG).unwrap().join("\n");
    (script.wait(LONG).unwrap().code(), said)
}
