//! The torture, with the real programs. Its short form is one seeded round on three stores. Its long form is a minute with
//! shares on every store.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "tests")]

use std::{
    env, fs,
    path::Path,
    process::{Command, ExitCode, Output},
    sync::RwLock,
    time::Duration,
};

use cerrojo_lab::{history::History, servers::Kind};
use cerrojo_testbed::{Cloud, KubeCluster, Process, RedisServer, need};
use libtest_mimic::{Arguments, Trial};

const NOT_DECIDED: i32 = 3;
const PATIENCE: Duration = Duration::from_secs(120);

static MACHINE: RwLock<()> = RwLock::new(());

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Each torture needs up to one core.
    arguments.test_threads.get_or_insert(2);
    // Proves: one-holder, loss-on-time, short-outage, owner-only, detached-lease, rising-tokens, unknown-outcome, progress, clean-up, breaking, runner
    let name = "a_seeded_round_breaks_no_promise";
    let round = |kind: Kind| move || drop(finds_nothing(&kind.to_string(), "0", &["--seed", "36"]));
    let short = [Kind::Postgres, Kind::Redis]
        .map(|kind| test(&format!("{name}::{kind}"), kind, round(kind)));
    let mut tests = Vec::from(short);
    // `cargo xtask test` leaves the rounds above to `long`, and runs this one.
    let brief = || drop(finds_nothing("mysql", "0", &["--brief", "--seed", "36"]));
    tests.push(test("a_brief_round_on_mysql_breaks_no_promise", Kind::MySql, brief));
    // Proves: once-per-period, once-per-key, recorded-skip
    tests.push(test("a_seeded_round_starts_no_job_too_often", Kind::Local, jobs_run_once));
    tests.push(test("a_wrong_store_is_a_clear_error", Kind::Local, a_wrong_store));
    if env::var_os("CERROJO_TEST_LONG").is_some() {
        tests.extend(long_form());
    }
    libtest_mimic::run(&arguments, tests).exit_code()
}

/// Each of these runs draws a new seed, and prints it.
fn long_form() -> Vec<Trial> {
    // The slowest first.
    let kinds = [
        Kind::Kubernetes,
        Kind::ZooKeeper,
        Kind::Etcd,
        Kind::MySql,
        Kind::Postgres,
        Kind::Redlock,
        Kind::Redis,
        Kind::Local,
    ];
    assert_eq!(kinds.len(), Kind::ALL.len());
    let stores = kinds.map(|kind| (kind.to_string(), kind)).into_iter();
    let on = |(store, kind): (String, Kind)| {
        let name = format!("random_faults_break_no_promise_of_shares::{store}");
        test(&name, kind, move || shares_hold(&store))
    };
    // The bucket needs no program.
    let mut tests = Vec::from_iter(stores.chain([("bucket".to_owned(), Kind::Local)]).map(on));
    let on_minio = on(("minio".to_owned(), Kind::Local));
    let is_ignored = on_minio.has_ignored_flag() || need(Cloud::S3.program()).is_ignored();
    tests.push(on_minio.with_ignored_flag(is_ignored));
    let name = "random_faults_break_no_promise_of_shares::nginx";
    let behind_nginx = test(name, Kind::Postgres, || shares_hold("nginx"));
    let is_ignored = behind_nginx.has_ignored_flag() || need("nginx").is_ignored();
    tests.extend([
        behind_nginx.with_ignored_flag(is_ignored),
        test("a_users_store_that_forgets_is_found_out", Kind::Redis, a_store_that_forgets),
        test("a_store_that_forgets_runs_is_found_out", Kind::Redis, a_store_that_forgets_runs),
        test("a_signal_ends_the_run_and_leaves_nothing", Kind::Redis, a_signal_leaves_nothing),
        test("without_the_command_the_run_says_so", Kind::Local, without_the_command),
    ]);
    tests
}

fn test(name: &str, kind: Kind, test: impl FnOnce() + Send + 'static) -> Trial {
    let programs = kind.programs().iter().map(|(program, _)| *program).chain(["cc"]);
    let of_cluster = KubeCluster::PROGRAMS.iter().copied().filter(|_| kind == Kind::Kubernetes);
    let is_ignored = programs.chain(of_cluster).map(need).any(|need| need.is_ignored());
    let run = move || {
        // Beside another torture, an API server that restarts is not ready within a minute.
        let _alone = (kind == Kind::Kubernetes).then(|| MACHINE.write());
        let _beside = (kind != Kind::Kubernetes).then(|| MACHINE.read());
        test();
        Ok(())
    };
    Trial::test(name, run).with_ignored_flag(is_ignored)
}

fn torture(store: &str, minutes: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cerrojo-lab"));
    command.args(["torture", "--store", store, "--minutes", minutes]);
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

fn jobs_run_once() {
    let output = torture("local", "0").args(["--once", "--seed", "41"]).output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(NOT_DECIDED), "{text}");
    assert!(has_some(&text, "Periods started: ") && has_some(&text, "Skips: "), "{text}");
}

fn a_store_that_forgets_runs() {
    let server = RedisServer::start().unwrap();
    let mut lab =
        Process::spawn(torture(&format!("redis://{}", server.address()), "0").arg("--once"))
            .unwrap();
    // The lab tries the store before its first line.
    lab.line(PATIENCE).unwrap();
    while lab.wait(Duration::from_millis(50)).is_err() {
        server.command(&["FLUSHALL"]).unwrap();
    }
    let text = lab.rest(PATIENCE).unwrap().join("\n");
    let kept = text.lines().find_map(|line| line.strip_prefix("The starts and the logs are in "));
    fs::remove_dir_all(kept.ok_or(&text).unwrap()).unwrap();
    assert_eq!(lab.wait(PATIENCE).unwrap().code(), Some(1), "{text}");
    assert!(text.contains("started more often than allowed"), "{text}");
}

fn shares_hold(store: &str) {
    let text = finds_nothing(store, "1", &["--shares"]);
    assert!(has_some(&text, "Readers: ") && has_some(&text, "Downgrades: "), "{text}");
    assert_eq!(has_some(&text, "Holds of permits: "), store != "redlock", "{text}");
}

fn has_some(text: &str, what: &str) -> bool {
    text.contains(what) && !text.contains(&format!("{what}0."))
}

/// Returns the output. `cargo xtask test` builds the program `cerrojo`; after a change to that, so does `cargo test-one runner --no-run`.
fn finds_nothing(store: &str, minutes: &str, options: &[&str]) -> String {
    let output = torture(store, minutes).args(options).output().unwrap();
    let text = text(&output);
    // A minute has fewer than 20 faults of each kind.
    assert_eq!(output.status.code(), Some(NOT_DECIDED), "{text}");
    for verdict in ["service  holds", "belief   holds", "progress holds"] {
        assert_eq!(text.matches(verdict).count(), 2, "`{verdict}` in:\n{text}");
    }
    assert_eq!(text.contains("resource holds"), !store.starts_with("red"), "{text}");
    for steps in ["Steps through the library: ", "Steps through the command: "] {
        assert!(has_some(&text, steps), "no `{steps}` in:\n{text}");
    }
    for fault in ["client killed: ", "client stopped: ", "packet held back: "] {
        assert!(text.contains(fault), "no `{fault}` in:\n{text}");
    }
    assert_eq!(
        text.contains("store restored: "),
        !["bucket", "minio", "nginx"].contains(&store),
        "{text}"
    );
    assert!(store != "nginx" || text.contains("server cut off: server-"), "{text}");
    let summary = |line: &&str| ["Busy", "Jobs", "To repeat"].iter().any(|it| line.starts_with(it));
    text.lines().filter(summary).for_each(|line| println!("{store}: {line}"));
    text
}

fn without_the_command() {
    let folder = folder();
    let lab = folder.path().join("cerrojo-lab");
    fs::copy(env!("CARGO_BIN_EXE_cerrojo-lab"), &lab).unwrap();
    // An earlier release ignores the variable, as this program does.
    std::os::unix::fs::symlink("/bin/true", folder.path().join("cerrojo")).unwrap();
    let output = Command::new(lab).args(["torture", "--store", "local", "--minutes", "0"]).output();
    let text = text(&output.unwrap());
    assert!(text.contains("The command was left out: install `cerrojo`"), "{text}");
    assert!(has_some(&text, "Steps through the library: "), "{text}");
}

/// The test deletes the keys behind the torture's back, so the history does not excuse it.
fn a_store_that_forgets() {
    let (server, folder) =
        (RedisServer::builder().password("hush-hush").start().unwrap(), folder());
    let page = folder.path().join("page.html");
    let mut command = torture(&format!("redis://:hush-hush@{}", server.address()), "0");
    command.arg("--html").arg(&page).args(["--seed", "1"]).env("TMPDIR", folder.path());
    let (mut lab, mut lines) = (Process::spawn(&mut command).unwrap(), Vec::<String>::new());
    // Only once both parts run: each tries the store first.
    while lines.iter().filter(|line| line.starts_with("Torture of ")).count() < 2 {
        lines.push(lab.line(PATIENCE).unwrap());
    }
    loop {
        server.command(&["FLUSHALL"]).unwrap();
        match lab.line(Duration::from_millis(100)) {
            Ok(line) => lines.push(line),
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {}
            Err(_) => break,
        }
    }
    let text = lines.join("\n");
    assert_eq!(lab.wait(PATIENCE).unwrap().code(), Some(1), "{text}");
    assert!(text.contains("service  violated") && text.contains("belief   violated"), "{text}");
    let evidence = text.split_once("What led to the first violation of service:").unwrap().1;
    assert!(evidence.contains(": acquire for ") && evidence.contains("--seed 1"), "{text}");
    assert!(text.contains("connections cut: ") && !text.contains("server killed: "), "{text}");

    let kept = lines.iter().find_map(|line| line.strip_prefix("The history and the logs are in "));
    let history = Path::new(kept.unwrap()).join("history.jsonl");
    assert!(!History::read(&history).unwrap().faults.is_empty());
    for file in [history.with_file_name("clients.log"), history, page] {
        assert!(!(fs::read_to_string(file).unwrap() + &text).contains("hush-hush"));
    }
}

fn a_signal_leaves_nothing() {
    let folder = folder();
    let mut lab = Process::spawn(torture("redis", "10").env("TMPDIR", folder.path())).unwrap();
    while !lab.line(PATIENCE).unwrap().contains("worker-") {}
    let children = children(lab.id());
    assert!(children.len() >= 5, "{children:?}");
    lab.terminate().unwrap();
    assert_eq!(lab.wait(PATIENCE).unwrap().code(), Some(130));
    let is_lab_or_redis = |id: &&String| {
        let command = fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
        ["\0worker\0", "\0program\0"].iter().any(|role| command.ends_with(role))
            || command.contains("redis-server")
    };
    // If the run did not end in time, a process of the testbed cleans up after it.
    let end = cerrojo::Instant::now() + PATIENCE;
    while fs::read_dir(folder.path()).unwrap().count() > 0 && cerrojo::Instant::now() < end {
        std::thread::park_timeout(Duration::from_millis(20));
    }
    assert_eq!(children.iter().find(is_lab_or_redis), None);
    assert_eq!(
        fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()).next(),
        None
    );
}

fn children(parent: u32) -> Vec<String> {
    let parent_of = |id: &String| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
    };
    let ids =
        fs::read_dir("/proc").unwrap().flat_map(|entry| entry.unwrap().file_name().into_string());
    ids.filter(|id| parent_of(id) == Some(parent)).collect()
}

fn a_wrong_store() {
    for (store, minutes, message) in [
        ("oracle", "1", "give a URL, or one of local, postgres"),
        ("memory:", "1", "processes cannot share"),
        ("oracle://user:hush-hush@host", "1", "--store: "),
        ("local", "-1", "-1"),
        ("local", "ten", "give a number from 0 to 120"),
    ] {
        let output = torture(store, minutes).output().unwrap();
        let text = text(&output);
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains(message) && !text.contains("hush-hush"), "{text}");
    }
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}
