//! The scenarios, through the real program.
//!
//! The short form has each scenario with a safe and an unsafe case, and each kind of lock. With `CERROJO_TEST_LONG` all cases
//! run too.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use cerrojo_testbed::{KubeCluster, need};
use libtest_mimic::{Arguments, Failed, Trial};
use tempfile::tempdir;

type Outcome<T = ()> = Result<T, Failed>;

const LAB: &str = env!("CARGO_BIN_EXE_cerrojo-lab");

const REDIS: &[&str] = &["redis-server", "cc"];
const NODE: &[&str] = &["redis-server", "cc", "node"];
const POSTGRES: &[&str] = &["postgres", "cc"];
const POOLER: &[&str] = &["postgres", "cc", "pgbouncer"];
const MYSQL: &[&str] = &["mariadbd", "mariadb-install-db", "mariadb", "cc"];
const ETCD: &[&str] = &["etcd", "etcdctl"];
const ZOOKEEPER: &[&str] = &["zkServer.sh", "cc"];

fn main() -> std::process::ExitCode {
    let mut tests: Vec<_> = scenarios().into_iter().chain(command_line()).collect();
    if env::var_os("CERROJO_TEST_LONG").is_some() {
        tests.extend(all_cases());
    }
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

fn scenarios() -> Vec<Trial> {
    vec![
        // Proves: loss-on-time, progress
        plays("a_paused_holder_loses_an_update_unless_it_is_fenced", &[], "pause --lock local"),
        // Proves: rising-tokens
        plays("a_late_write_is_refused_only_by_a_fence", POSTGRES, "late-write --lock postgres"),
        plays(
            "a_late_write_is_refused_by_the_token_of_a_lease_in_kubernetes",
            KubeCluster::PROGRAMS,
            "late-write --lock kubernetes",
        ),
        plays("a_clock_gives_two_holders_only_by_a_jump_ahead", REDIS, "clock-jump --lock redlock"),
        // Proves: loss-on-time
        plays("a_stale_grant_is_refused_by_us_and_not_by_node_redlock", NODE, "reply-after-pause"),
        plays(
            "a_grant_that_was_not_synced_is_given_twice",
            REDIS,
            "crash-before-fsync --lock redis --variant fsync-everysec",
        ),
        // Proves: one-holder
        plays(
            "a_node_that_lost_power_has_no_vote_in_its_grace_period",
            REDIS,
            "crash-before-fsync --variant fsync-no-with-grace",
        ),
        // Proves: rising-tokens
        plays(
            "tokens_jump_up_in_a_failover_that_loses_a_grant",
            POSTGRES,
            "failover --lock postgres",
        ),
        // Proves: loss-on-time, progress
        plays(
            "a_holder_that_is_cut_off_sees_its_loss_before_others_go_on",
            ETCD,
            "partition --lock etcd --variant client-both",
        ),
        plays("both_sides_of_a_split_brain_renew", REDIS, "partition --variant split-brain"),
        // Proves: short-outage, rising-tokens
        plays(
            "a_lock_outlives_the_leader_that_granted_it",
            ZOOKEEPER,
            "leader-loss --lock zookeeper --variant killed",
        ),
        // Proves: one-holder
        plays("a_dead_waiter_is_granted_by_etcd_3_4_and_not_by_us", ETCD, "dead-waiter"),
        // Proves: one-holder
        plays(
            "behind_a_pooler_a_row_excludes_and_a_session_does_not",
            POOLER,
            "pooled-advisory-lock",
        ),
    ]
}

/// One test for each kind of lock, so that its cases share their servers.
fn all_cases() -> impl Iterator<Item = Trial> {
    let locks = [
        ("zookeeper", ZOOKEEPER),
        ("kubernetes", KubeCluster::PROGRAMS),
        ("etcd", ETCD),
        ("postgres", POOLER),
        ("mysql", MYSQL),
        ("redlock", REDIS),
        ("redis", REDIS),
        ("local", &[]),
        ("node-redlock", NODE),
        ("etcd-lock-api", ETCD),
        ("pg-advisory", POOLER),
    ];
    locks.into_iter().map(|(lock, programs)| {
        let run = move || lab(&format!("all --lock {lock}")).ends(0, &["as expected."]).map(drop);
        Trial::test(format!("all_cases_go_as_expected_on_{lock}"), run)
            .with_ignored_flag(is_ignored(programs))
    })
}

fn command_line() -> Vec<Trial> {
    vec![
        Trial::test("the_list_has_each_scenario_with_its_locks", lists),
        Trial::test("the_manual_has_each_scenario_with_a_command_and_its_picture", manual),
        Trial::test("a_selection_that_does_not_apply_says_what_does", wrong_selections),
        Trial::test("a_wrong_file_is_refused_before_the_run", wrong_files),
        Trial::test("a_missing_program_is_named_and_never_passes", missing_programs),
        Trial::test("a_case_writes_its_files_and_names_its_command", writes_files),
        Trial::test("the_seed_chooses_the_nodes", seeds).with_ignored_flag(is_ignored(REDIS)),
    ]
}

fn plays(name: &str, programs: &[&str], arguments: &'static str) -> Trial {
    let run = move || lab(&format!("run {arguments}")).ends(0, &["As expected"]).map(drop);
    Trial::test(name, run).with_ignored_flag(is_ignored(programs))
}

fn is_ignored(programs: &[&str]) -> bool {
    let lacks_packages = programs.contains(&"node") && !node_packages().join("redlock").is_dir();
    programs.iter().any(|program| need(program).is_ignored())
        || lacks_packages && env::var_os("CERROJO_TEST_REQUIRE").is_none()
}

/// `cargo xtask test` installs the npm packages here.
fn node_packages() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/peers/node/node_modules")
}

struct Lab(Command);

fn lab(arguments: &str) -> Lab {
    let mut command = Command::new(LAB);
    command.args(arguments.split(' ')).args(["--color", "never"]).env("NODE_PATH", node_packages());
    Lab(command)
}

impl Lab {
    fn within(mut self, folder: &Path) -> Self {
        self.0.current_dir(folder);
        self
    }

    fn with(mut self, variable: &str, value: &str) -> Self {
        self.0.env(variable, value);
        self
    }

    /// Returns all that it printed.
    fn ends(mut self, code: i32, words: &[&str]) -> Outcome<String> {
        let output = self.0.output()?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        if output.status.code() != Some(code) || !words.iter().all(|word| said.contains(word)) {
            let (command, status) = (self.0, output.status);
            return Err(format!("{command:?}: {status}, not {code} with {words:?}\n{said}").into());
        }
        Ok(said)
    }
}

fn lists() -> Outcome {
    let all = "--lock local, postgres, mysql, etcd, zookeeper, kubernetes, redis, redlock\n";
    lab("list").ends(0, &["pause\n", all, "--variant ahead, back", "pooled-advisory-lock\n"])?;
    lab("list --cases").ends(0, &["\nfailover --lock postgres --fence\n"]).map(drop)
}

/// With `CERROJO_UPDATE_SNAPSHOTS` it also draws each picture anew, by the command above it.
fn manual() -> Outcome {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let (page, cases) =
        (fs::read_to_string(docs.join("lab.md"))?, lab("list --cases").ends(0, &[])?);
    for (scenario, _) in cases.lines().filter_map(|case| case.split_once(' ')) {
        let (_, section) = page.split_once(&format!("\n### {scenario}\n")).ok_or(scenario)?;
        assert!(section.contains(&format!("(lab/{scenario}.svg)")), "no picture of {scenario}");
    }
    let (_, scenarios) = page.split_once("\n## Scenarios\n").ok_or("no scenarios")?;
    for part in scenarios.split("\ncerrojo-lab run ").skip(1) {
        let command = part.lines().next().unwrap_or_default().trim_end_matches(" --seed 0");
        let is_it =
            |case: &&str| command.split(' ').all(|word| case.split(' ').any(|has| has == word));
        assert_eq!(cases.lines().filter(is_it).count(), 1, "{command}");
        let picture = part.split(['(', ')']).find(|link| link.ends_with(".svg")).ok_or(command)?;
        if env::var_os("CERROJO_UPDATE_SNAPSHOTS").is_some() {
            lab(&format!("run {command} --seed 0 --svg {picture}")).within(&docs).ends(0, &[])?;
        }
        assert!(fs::read_to_string(docs.join(picture))?.contains("As expected"), "{picture}");
    }
    Ok(())
}

fn wrong_selections() -> Outcome {
    let errors = [
        ("run paws", "pause"),
        ("run pause --lock memory", "zookeeper"),
        ("run failover --lock etcd", "does not apply to etcd: use --lock redis, postgres or mysql"),
        (
            "run pause --lock redis --fence",
            "use --lock local, postgres, mysql, etcd, zookeeper or kubernetes",
        ),
        ("all --lock redlock --fence", "redlock gives no fencing token"),
        ("run reply-after-pause --fence", "only with --no-fence"),
        ("run leader-loss --no-fence", "only with --fence"),
        ("run pause --fence --no-fence", "cannot be used with"),
        ("run pause --variant nap", "use --variant sigstop or blocked-executor"),
        ("run clock-jump --lock zookeeper --variant back", "use --variant ahead"),
        ("run failover --variant one", "has no variants"),
        ("run pause --ttl 10ms", "from 1s to 30s"),
        ("run pause --seed x", "--seed"),
    ];
    errors.into_iter().try_for_each(|(arguments, words)| lab(arguments).ends(2, &[words]).map(drop))
}

fn wrong_files() -> Outcome {
    let (folder, one) = (tempdir()?, "run late-write --lock local --fence");
    let fails = |arguments: &str, words| lab(arguments).within(folder.path()).ends(2, &[words]);
    fails("run pause --svg a.svg", "--svg takes a single case, but 28 are selected")?;
    fails("all --history a.jsonl", "run pause --lock local --variant sigstop --no-fence")?;
    fails(&format!("{one} --html no/such.html"), "cannot write no/such.html")?;
    fails(&format!("{one} --html a --history a"), "a file of their own")?;
    fails(&format!("{one} --svg a --history ./a"), "a file of their own")?;
    assert_eq!(fs::read_dir(folder.path())?.count(), 0);
    Ok(())
}

fn missing_programs() -> Outcome {
    let advice = "not installed: sudo apt install redis-server";
    let bare = |arguments| lab(arguments).with("PATH", "/no/such/folder");
    let said = bare("run pause --lock redis").ends(4, &[advice])?;
    assert_eq!(said.lines().count(), 1, "{said}");
    bare("run crash-before-fsync").ends(4, &["Not run: ", advice, ": 9 not run."])?;
    if !is_ignored(NODE) {
        let (folder, node) = (tempdir()?, lab("run reply-after-pause --lock node-redlock"));
        node.with("NODE_PATH", "").within(folder.path()).ends(4, &["npm install redlock@"])?;
    }
    Ok(())
}

fn writes_files() -> Outcome {
    let (folder, case) =
        (tempdir()?, "run late-write --lock local --no-fence --ttl 1200ms --seed 7");
    let files = "--html a.html --svg a.svg --history a.jsonl";
    let words = [&format!("To repeat it: cerrojo-lab {case}\n"), "TTL of 1.2 s stands for 30 s"];
    lab(&format!("{case} {files}")).within(folder.path()).ends(0, &words)?;
    for (file, part) in [("a.html", "As expected"), ("a.svg", "</svg>")] {
        assert!(fs::read_to_string(folder.path().join(file))?.contains(part), "{file}");
    }
    lab("check a.jsonl").within(folder.path()).ends(1, &["violated"]).map(drop)
}

fn seeds() -> Outcome {
    let run = |seed| lab(&format!("run clock-jump --lock redlock --variant ahead --seed {seed}"));
    run(0).ends(0, &["client-1 cannot reach D and E", "clock of C", "cannot reach A and B"])?;
    run(119).ends(0, &["client-1 cannot reach A and B", "cannot reach D and E"]).map(drop)
}
