//! Signals and failures during the start of a command.

use std::{
    fs,
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt, net::UnixListener, process::ExitStatusExt},
    },
    process::Command,
    time::Duration,
};

use rustix::process::Signal;

use crate::{
    Proof,
    processes::RunProcesses,
    world::{Finished, Running, World, eventually},
};

pub(crate) const TESTS: &[(&str, Proof)] = &[
    // Proves: runner
    ("a_signal_that_comes_while_the_command_is_started_reaches_it", signal_at_the_launcher),
    // Proves: runner
    ("a_signal_ends_a_run_at_any_moment", signal_at_any_moment),
    // Proves: runner
    ("no_command_starts_once_its_termination_has_begun", loss_at_the_launcher),
    ("a_command_that_is_not_there_is_a_usage_error", no_command),
    ("a_command_that_cannot_start_runs_no_exit_handler_of_the_guardian", exit_handler),
    ("a_script_with_carriage_returns_is_told_so", carriage_return),
    ("a_lock_that_is_held_around_the_command_is_refused_at_once", held_around),
    ("a_service_with_sockets_gets_them", sockets),
];

const CERROJO: &str = env!("CARGO_BIN_EXE_cerrojo");
const FOREVER: &[&str] = &["sleep", "50"];

fn start(world: &World, command_words: &[&str]) -> Running {
    let mut command = world.command_with_signals("--default-signal=TERM");
    command.args(["run", "x", "--ttl=12s", "--"]).args(command_words);
    Running::start(command)
}

#[track_caller]
fn assert_ended_by_term(run: &Finished) {
    assert_eq!(run.status.signal(), Some(Signal::TERM.as_raw()), "{run:?}");
}

/// A run that holds the lock, and cannot execute its command because its launcher is stopped.
fn with_stopped_launcher(world: &World, command_words: &[&str]) -> (Running, RunProcesses) {
    let holder = world.hold("x");
    let run = start(world, command_words);
    let processes = RunProcesses::of(&run);
    eventually("it says that it waits", || !run.said().is_empty());
    eventually("the launcher blocks signals", || processes.command.blocks(Signal::TERM));
    // Signals do not queue, so this one hides the guardian's.
    processes.command.signal(Signal::TERM);
    processes.command.signal(Signal::STOP);
    eventually("a launcher that stands still", || processes.command.is_stopped());
    world.let_go();
    holder.finish().assert_code(0);
    let pid = format!("pid {} ", run.id());
    eventually("it holds", || world.run(&["show", "x"]).stdout.contains(&pid));
    (run, processes)
}

fn signal_at_the_launcher() {
    let world = World::new();
    let (run, processes) = with_stopped_launcher(&world, FOREVER);
    run.signal(Signal::TERM);
    // This gives the runner time to forward the signal too early.
    std::thread::sleep(Duration::from_millis(300));
    processes.command.signal(Signal::CONT);
    assert_ended_by_term(&run.finish());
}

/// The guardian sends TERM and CONT. A command that started then would get no TERM before its KILL.
fn loss_at_the_launcher() {
    let world = World::new();
    let (run, _processes) = with_stopped_launcher(&world, &["touch", "started"]);
    world.run(&["break", "x", "--yes"]).assert_code(0);
    run.finish().assert_code(79);
    assert!(!world.path("started").exists());
}

/// The runner is paused after its message to the guardian, and before that to the launcher.
pub(crate) fn paused_past_the_lease() {
    let world = World::new();
    let mut command = paused(&world, "sendmsg", 4);
    command.args(["x", "--ttl=2s", "--"]).args(FOREVER);
    Running::start(command).finish().assert_code(79);
}

/// The pause ends between the times of TERM and KILL, so the runner warns at once.
pub(crate) fn paused_into_the_grace_period() {
    let world = World::new();
    let mut command = paused(&world, "sendmsg", 9);
    command.args(["x", "--ttl=12s", "--grace=3s", "--", "true"]);
    let run = Running::start(command).finish();
    let silence = run.stderr.split_once("none has succeeded for ").map(|(_, rest)| rest);
    let seconds = silence.and_then(|rest| rest.split_once(" s;")?.0.parse::<f64>().ok());
    assert!(seconds.is_some_and(|seconds| seconds >= 9.0), "{run:?}");
}

/// The guardian does not know of the lease during this pause, so it cannot kill the launcher in time.
pub(crate) fn paused_before_the_assignment() {
    let world = World::new();
    let start = |on_lost| {
        let mut command = paused(&world, "sendto", 4);
        command.args([on_lost, "--ttl=2s", "--on-lost", on_lost, "--", "touch", "started"]);
        Running::start(command)
    };
    for run in ["term", "kill", "ignore"].map(start) {
        run.finish().assert_code(79);
    }
    assert!(!world.path("started").exists());
}

/// The program stands still after it has installed each handler. The warning about the name has started a second thread.
pub(crate) fn signal_at_a_new_handler() {
    let world = World::new();
    let _holder = world.enter("holder", &["--ttl", "10m", "x "]);
    let mut command = world.prepare(Command::new("strace"));
    command.args(["-Do", "trace", "-e", "inject=rt_sigaction:delay_exit=200ms"]);
    command.args([CERROJO, "run", "x ", "--", "true"]);
    let run = Running::start(command);
    let name = || fs::read_to_string(format!("/proc/{}/comm", run.id())).unwrap();
    eventually("it catches the signal", || name().trim() == "cerrojo" && run.catches(Signal::TERM));
    run.signal(Signal::TERM);
    let run = run.finish();
    run.assert_code(143);
    assert!(run.stderr.contains("is not the same as"), "{run:?}");
}

/// A run whose first such system call is delayed.
fn paused(world: &World, call: &str, seconds: u32) -> Command {
    let mut command = world.prepare(Command::new("strace"));
    command.args(["-o", "trace", "-e", &format!("inject={call}:delay_enter={seconds}s:when=1")]);
    command.args([CERROJO, "run"]);
    command
}

fn signal_at_any_moment() {
    let world = World::new();
    for moment_ms in (0..60).step_by(2) {
        let run = start(&world, FOREVER);
        eventually("it catches signals", || run.catches(Signal::TERM));
        std::thread::sleep(Duration::from_millis(moment_ms));
        run.signal(Signal::TERM);
        assert_ended_by_term(&run.finish());
    }
}

fn no_command() {
    let world = World::new();
    for arguments in [&["run", "x", "--"][..], &["run", "x", "--", ""]] {
        let run = world.run(arguments);
        run.assert_code(64);
        assert!(run.stderr.contains("was a variable empty?"), "{run:?}");
    }
}

fn carriage_return() {
    let world = World::new();
    const JOB: &str = "./Ann's job.sh";
    fs::write(world.path(JOB), "#!/bin/sh\r\ntrue\r\n").unwrap();
    fs::set_permissions(world.path(JOB), fs::Permissions::from_mode(0o755)).unwrap();
    let run = world.run(&["run", "x", "--", JOB]);
    run.assert_code(127);
    assert!(run.stderr.contains("carriage return"), "{run:?}");
    let (_, remedy) = run.stderr.trim().split_once("To remove Windows line endings: ").unwrap();
    let fixed = world.prepare(Command::new("sh")).args(["-c", remedy]).status().unwrap();
    assert!(fixed.success());
    world.run(&["run", "x", "--", JOB]).assert_code(0);
}

/// In a new pid namespace the program is the process 1, and its background holder the process 2.
pub(crate) fn pid_of_the_background_holder() {
    let world = World::new();
    let mut command = world.prepare(Command::new("unshare"));
    command.args(["--map-root-user", "--pid", "--fork", "--mount-proc"]);
    command.args([CERROJO, "acquire", "x", "--pid", "2"]);
    let run = Running::start(command).finish();
    run.assert_code(64);
    assert!(run.stderr.contains("is not running"), "{run:?}");
}

pub(crate) fn no_proc() {
    let world = World::new();
    let alone = |script: &str| {
        let mut command = world.prepare(Command::new("unshare"));
        command.args(["--map-root-user", "--mount", "sh", "-c", script]).env("CERROJO", CERROJO);
        Running::start(command).finish()
    };
    const WITHOUT: &str = "mount -t tmpfs none /proc || exit 9";
    for arguments in ["run x -- true", "acquire x --pid $$"] {
        let run = alone(&format!("{WITHOUT}; \"$CERROJO\" {arguments}"));
        run.assert_code(71);
        let why =
            if cfg!(cerrojo_posix) { "Is /proc mounted?" } else { "/proc is not mounted here" };
        assert!(run.stderr.contains(why), "{run:?}");
    }
}

/// Every enclosing run counts, not only the innermost. A run that has ended does not count.
fn held_around() {
    let world = World::new();
    let run = |script: &str| {
        let mut command = world.command();
        command.args(["run", "x", "--", "sh", "-c", script]).env("CERROJO", CERROJO);
        Running::start(command).finish()
    };
    for script in [
        "\"$CERROJO\" run x -- true",
        "\"$CERROJO\" run y -- \"$CERROJO\" run x -- true",
        "\"$CERROJO\" acquire x",
    ] {
        let refused = run(script);
        refused.assert_code(75);
        assert!(refused.stderr.contains("that started this command"), "{refused:?}");
    }
    run("\"$CERROJO\" run y -- true; \"$CERROJO\" run y -- true").assert_code(0);
}

/// A shell sets the variables and then becomes the runner, as a service manager does.
fn sockets() {
    let world = World::new();
    let socket = UnixListener::bind(world.path("socket")).unwrap();
    let job = "test \"$LISTEN_PID\" = $$ && test \"$WATCHDOG_PID\" = $$ && readlink /proc/$$/fd/3";
    let script = format!(
        "exec 3<&0 </dev/null; export LISTEN_FDS=1 LISTEN_PID=$$ WATCHDOG_PID=$$; exec \"$CERROJO\" run x -c '{job}'"
    );
    let mut command = world.prepare(Command::new("sh"));
    command.args(["-c", &script]).env("CERROJO", CERROJO).stdin(OwnedFd::from(socket));
    let run = Running::start(command).finish();
    run.assert_code(0);
    assert!(run.stdout.starts_with("socket:["), "{run:?}");
}

/// A handler of a preloaded library may wait for a thread, which a fork lacks. The lock would then stay held.
fn exit_handler() {
    const LIBRARY: &str = "#include <unistd.h>
        static pid_t loaded_in;
        __attribute__((constructor)) static void load(void) { loaded_in = getpid(); }
        __attribute__((destructor)) static void unload(void) { if (getpid() != loaded_in) link(\"x.c\", \"ran\"); }";
    let world = World::new();
    fs::write(world.path("x.c"), LIBRARY).unwrap();
    let mut cc = world.prepare(Command::new("cc"));
    assert!(cc.args(["-shared", "-fPIC", "-w", "-o", "x.so", "x.c"]).status().unwrap().success());
    let mut run = world.command();
    run.env("LD_PRELOAD", world.path("x.so")).args(["run", "x", "--", "./missing"]);
    Running::start(run).finish().assert_code(127);
    assert!(!world.path("ran").exists());
}
