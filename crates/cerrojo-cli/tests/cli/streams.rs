//! The standard streams: absent readers, slow readers and terminals.

use std::{
    fs::{self, File},
    io::Read,
    os::{
        fd::OwnedFd,
        unix::net::{UnixDatagram, UnixStream},
    },
    process::{Command, Stdio},
};

use cerrojo::{AnyLocker, Options};
use rustix::process::Signal;
use serde_json::Value;

use crate::world::{Running, World, eventually, full};

fn read(mut reader: UnixStream) -> String {
    let mut said = String::new();
    reader.read_to_string(&mut said).unwrap();
    said.trim_start_matches('.').to_owned()
}

fn with_stderr(world: &World, arguments: &[&str], stderr: impl Into<Stdio>) -> Running {
    let mut command = world.command();
    command.args(arguments).stdout(Stdio::null()).stderr(stderr);
    Running::start_as_it_is(command)
}

/// Without renewals, the command would be terminated before it is done.
#[test]
fn a_lock_is_renewed_and_released_while_nobody_reads_the_log() {
    let world = World::new();
    let (reader, stderr) = full();
    let mut command = world.command();
    command.args(["run", "x", "--ttl", "9s", "-c", "sleep 8; touch done"]);
    command.env("CERROJO_LOG", "trace").stderr(stderr);
    let mut run = Running::start_as_it_is(command);
    world.await_file("done");
    eventually("released", || world.run(&["show", "x"]).code() == 1);
    assert!(run.is_running(), "it waits for its reader");
    assert!(read(reader).contains("acquired"));
    run.finish().assert_code(0);
}

#[test]
fn a_waiter_enters_while_nobody_reads_for_whom_it_waits() {
    let world = World::new();
    let holder = world.hold("x");
    let (reader, stderr) = full();
    let waiter = with_stderr(&world, &["run", "x", "--", "touch", "entered"], stderr);
    // The program starts the thread `stderr` for its first line.
    eventually("the wait is reported", || {
        let mut threads = fs::read_dir(format!("/proc/{}/task", waiter.id())).unwrap().flatten();
        threads.any(|it| fs::read(it.path().join("comm")).is_ok_and(|name| name == b"stderr\n"))
    });
    world.let_go();
    holder.finish().assert_code(0);
    world.await_file("entered");
    assert!(read(reader).contains("waiting for `x`"));
    waiter.finish().assert_code(0);
}

#[test]
fn a_signal_ends_the_wait_for_a_reader() {
    let world = World::new();
    let (_reader, stderr) = full();
    let mut refused = with_stderr(&world, &["release", "x", "--owner", &"0".repeat(32)], stderr);
    eventually("it catches signals", || refused.catches(Signal::TERM));
    assert!(refused.is_running());
    refused.signal(Signal::TERM);
    refused.finish().assert_code(79);
}

#[test]
fn a_signal_while_the_grant_is_printed_releases_the_lock() {
    let world = World::new();
    let (_reader, stdout) = full();
    let mut command = world.command();
    command.args(["acquire", "x"]).stdout(stdout).stderr(Stdio::null());
    let acquire = Running::start_as_it_is(command);
    eventually("it has the lock", || world.run(&["show", "x"]).code() == 0);
    acquire.signal(Signal::TERM);
    acquire.finish().assert_code(143);
    world.run(&["show", "x"]).assert_code(1);
}

#[test]
fn a_holder_is_renewed_while_nobody_reads_that_it_holds() {
    let world = World::new();
    let (_reader, stdout) = full();
    let mut command = world.command();
    command.args(["run", "x", "--ttl", "6s"]).stdout(stdout).stderr(Stdio::null());
    let holder = Running::start_as_it_is(command);
    eventually("it has the lock", || world.run(&["show", "x"]).code() == 0);
    world.run(&["acquire", "x", "-w", "8s"]).assert_code(75);
    holder.signal(Signal::TERM);
    holder.finish().assert_code(0);
}

#[test]
fn a_stderr_that_takes_nothing_changes_nothing() {
    let world = World::new();
    let closed = || OwnedFd::from(UnixStream::pair().unwrap().0);
    let full = || OwnedFd::from(File::create("/dev/full").unwrap());
    for stderr in [&closed as &dyn Fn() -> OwnedFd, &full] {
        for (arguments, code) in [
            (&["run", "x", "--", "true"][..], 0),
            (&["acquire", "x"], 0),
            (&["run", "x", "-n", "--", "true"], 75),
            (&["break", "x", "--yes", "--now"], 0),
        ] {
            let mut command = world.command();
            command.args(arguments).env("CERROJO_LOG", "trace");
            command.stdout(Stdio::null()).stderr(stderr());
            assert_eq!(command.status().unwrap().code(), Some(code), "{arguments:?}");
        }
    }
}

/// A program that acquires once an hour discards the output. `subprocess.DEVNULL` looks the same as a closed stdout.
#[test]
fn a_lock_whose_answer_is_thrown_away_stands_until_its_ttl() {
    let world = World::new();
    for (name, stdout) in [("x", "> /dev/null"), ("y", "<> /dev/null >&0"), ("z", ">&-")] {
        let mut command = Command::new("sh");
        let line = format!("exec \"$0\" acquire {name} {stdout}");
        command.args(["-c", &line, env!("CARGO_BIN_EXE_cerrojo")]);
        Running::start(world.prepare(command)).finish().assert_code(0);
        world.run(&["show", name]).assert_code(0);
    }
}

/// A line that is written in parts would mix with the lines of other processes.
#[test]
fn each_line_is_written_in_one_piece() {
    let world = World::new();
    let _holder = world.hold("x");
    for options in [&[][..], &["--json"]] {
        let (reader, stream) = UnixDatagram::pair().unwrap();
        reader.set_nonblocking(true).unwrap();
        let stream = OwnedFd::from(stream);
        let mut command = world.command();
        command.args(options).args(["run", "x", "-w", "900ms", "--", "true"]);
        command.env("CERROJO_LOG", "debug").stdout(stream.try_clone().unwrap()).stderr(stream);
        assert_eq!(command.status().unwrap().code(), Some(75));
        let mut piece = [0; 4_096];
        let mut lines = 0;
        while let Ok(length) = reader.recv(&mut piece) {
            let piece = str::from_utf8(&piece[..length]).unwrap();
            assert!(piece.ends_with('\n') && piece.lines().count() == 1, "{piece:?}");
            lines += 1;
        }
        assert!(lines >= 2, "it waits, and is refused");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_holder_says_of_itself_does_nothing_to_a_terminal() {
    let world = World::new();
    let mut options = Options::default();
    let label = "\u{1b}[2J\u{202e}\u{9b}1m\nx is free\u{7f}";
    options.identity.label = Some(label.to_owned());
    options.identity.host = Some(label.to_owned());
    let store = cerrojo::connect(world.store(), options).await.unwrap();
    let AnyLocker::Fenced(locks) = store else { panic!("local is fenced") };
    let guard = locks.acquire("x\u{202e}").await.unwrap();
    for arguments in [
        &["ls"][..],
        &["show", "x\u{202e}"],
        &["run", "x\u{202e}", "-w", "600ms", "--", "true"],
        &["break", "x\u{202e}", "--yes"],
    ] {
        for options in [&[][..], &["--json"]] {
            let run = world.run(&[options, arguments].concat());
            let said = run.stdout.clone() + &run.stderr;
            let acts = |c: char| c != '\n' && (c.is_control() || c == '\u{202e}');
            assert!(!said.contains(acts), "{said:?}");
            assert!(!said.lines().any(|line| line.starts_with("x is free")), "{said}");
            if let Ok(shown) = serde_json::from_str::<Value>(&run.stdout) {
                let holder = shown.get("holder").unwrap_or(&shown);
                assert_eq!(holder["label"], label, "nothing of it is lost");
            }
        }
    }
    drop(guard);
}

#[test]
fn too_few_files_are_an_error() {
    let world = World::new();
    for files in 4..16 {
        let mut command = Command::new("sh");
        let line = format!("ulimit -n {files}; exec \"$0\" ls");
        command.args(["-c", &line, env!("CARGO_BIN_EXE_cerrojo")]);
        let run = Running::start(world.prepare(command)).finish();
        assert!([0, 69, 71].contains(&run.code()), "{files}: {run:?}");
        assert!(!run.stderr.contains("panicked"), "{files}: {run:?}");
    }
}

const CERROJO: &str = env!("CARGO_BIN_EXE_cerrojo");

/// Runs `line` on a new terminal, and types what is written to its stdin. Not every Linux has `script`, so plain
/// `cargo test` ignores the tests that use this.
fn on_a_terminal(world: &World, line: &str) -> Running {
    let mut command = world.prepare(Command::new("env"));
    // However the tests were started: a shell cannot trap what was ignored when it began.
    command.args(["--default-signal=INT,TERM,HUP,QUIT", "script", "--quiet", "--return"]);
    command.args(["--command", line, "/dev/null"]).env("SHELL", "/bin/sh");
    command.stdin(Stdio::piped());
    Running::start(command)
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs `script`")]
fn the_command_reads_the_terminal_and_gives_it_back() {
    let world = World::new();
    // The shell shares the runner's group: had the terminal not come back, its own reading would fail.
    let line = format!(
        "{CERROJO} run x -- sh -c 'read line; echo $line > first'; code=$?; read line; echo $line > second; exit $code"
    );
    let mut terminal = on_a_terminal(&world, &line);
    terminal.write("one\n");
    world.await_file("first");
    terminal.write("two\n");
    terminal.finish().assert_code(0);
    assert_eq!((world.read("first").trim(), world.read("second").trim()), ("one", "two"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs `script`")]
fn ctrl_c_reaches_the_command() {
    let world = World::new();
    let line = format!(
        "exec {CERROJO} run x -- sh -c 'trap \"exit 6\" INT; touch ready; while [ -e ready ] && [ ! -e let-go ]; do sleep 0.05; done'"
    );
    let mut terminal = on_a_terminal(&world, &line);
    world.await_file("ready");
    terminal.write("\u{3}");
    terminal.finish().assert_code(6);
    world.run(&["show", "x"]).assert_code(1);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs `script`")]
fn a_wait_shows_its_place_and_its_time_on_one_line() {
    let world = World::new();
    let _holder = world.hold("x");
    let terminal = on_a_terminal(&world, &format!("exec {CERROJO} run x -- true"));
    eventually("it is redrawn", || {
        terminal.told().matches("\r\x1b[Kcerrojo: waiting for `x` (").count() >= 2
    });
    assert!(
        terminal.told().contains(" s, place 1 of 1), held by") && !terminal.told().contains('\n'),
        "{:?}",
        terminal.told()
    );
    world.let_go();
    terminal.finish().assert_code(0);
}
