//! `cargo xtask long`: all that is too slow for `cargo xtask ci`, or that can change without a commit.

use super::{ci::clippy, wire};
use crate::{
    beside, files, installs, needs,
    process::{self, Outcome},
    programs::{self, Program},
    released,
    runs::{self, Runs},
    servers,
    steps::Steps,
    systems,
};

/// The variable by which a test takes its long form.
const LONG: &str = "CERROJO_TEST_LONG";

/// A piece of work of at most 15 minutes on 2 cores, once the tests are built. CONTRIBUTING.md describes each.
struct Part {
    name: &'static str,
    work: Work,
}

enum Work {
    /// These test programs in their long form, with these arguments.
    Tests(&'static [&'static str], &'static [&'static str]),
    /// The tests of a store on the other versions of this server.
    Versions(&'static str),
    /// The lab tortures these stores side by side, for so many minutes.
    Torture(&'static [&'static str], &'static str),
    /// The same, on the other versions of this store's server.
    TortureVersions(&'static str, &'static str),
    /// The same as `Torture`, for jobs that run once.
    Once(&'static [&'static str], &'static str),
    Other(fn() -> Outcome),
}

const fn part(name: &'static str, work: Work) -> Part {
    Part { name, work }
}

const VARIANTS: &[&str] = &["[variants]"];
const WITHOUT_THE_SUITE: &[&str] = &["--skip=[suite]", "--skip=[variants]"];

const REDIS: &[&str] = &["cerrojo-tests/redis", "cerrojo-tests/redlock"];
const CONSENSUS: &[&str] = &["cerrojo-tests/etcd", "cerrojo-tests/zookeeper"];
/// The servers for S3 and Azure answer a crowd in time only while they have a core, so no other program runs beside them.
const BUCKETS: &[&str] = &["cerrojo-tests/bucket"];
const ON_MINIO: &str = "[variants] s3::";
const ON_SEAWEEDFS: &str = "[variants] s3+seaweedfs::";
const ON_OTHER_BUCKETS: &[&str] = &["[variants]", "--skip", ON_MINIO, "--skip", ON_SEAWEEDFS];
const KUBERNETES: &[&str] = &["cerrojo-tests/kubernetes"];
const MYSQL: &[&str] = &["cerrojo-tests/mysql"];
const OTHER_VARIANTS: &[&str] =
    &["cerrojo-tests/postgres", "cerrojo-tests/local", "cerrojo-cli/serve_store"];
const OTHER_STORES: &[&str] =
    &["cerrojo-tests/bucket", "cerrojo-tests/postgres", "cerrojo-tests/local"];
const CROWDED: &[&str] = &[
    "cerrojo-tests/postgres",
    "cerrojo-tests/redlock",
    "cerrojo-tests/zookeeper",
    "cerrojo-tests/bucket",
];
const THOUSAND: &str = "a_thousand_";
const FENCES: &[&str] =
    &["cerrojo-tests/fences", "cerrojo-tests/fenced_file", "cerrojo-cli/fence_proxy"];
const SERVER: &[&str] = &["cerrojo-cli/serve", "cerrojo-cli/serve_files"];
const PAGE: &str = "cerrojo-cli/serve_page";
/// With its short TTL, `hold.sh` has one second for each request. The builds of the other examples can take that.
const SHELL_HOLD: &str = "shell::holds_for_many_ttls";
const TESTBED: &[&str] = &[
    "cerrojo-testbed/etcd",
    "cerrojo-testbed/kubernetes",
    "cerrojo-testbed/mysql",
    "cerrojo-testbed/postgres",
    "cerrojo-testbed/redis",
    "cerrojo-testbed/zookeeper",
];
const LAB: &[&str] = &["cerrojo-lab/scenarios", "cerrojo-lab/lib", "cerrojo-lab/check", REPORTS];
const REPORTS: &str = "cerrojo-lab/report";
const FLEETS: &[&str] = &["cerrojo-bench/fleets", "cerrojo-bench/lib", "cerrojo-bench/bin"];
const TORTURE: &[&str] = &["cerrojo-lab/torture"];

const PARTS: &[Part] = &[
    part("variants-redis", Work::Tests(REDIS, VARIANTS)),
    part("variants-consensus", Work::Tests(CONSENSUS, VARIANTS)),
    part("variants-buckets", Work::Tests(BUCKETS, ON_OTHER_BUCKETS)),
    part("variants-minio", Work::Tests(BUCKETS, &[ON_MINIO])),
    part("variants-seaweedfs", Work::Tests(BUCKETS, &[ON_SEAWEEDFS])),
    part("variants-kubernetes", Work::Tests(KUBERNETES, VARIANTS)),
    part("variants-mysql", Work::Tests(MYSQL, VARIANTS)),
    part("variants-others", Work::Other(other_variants)),
    part("faults-redis", Work::Tests(REDIS, WITHOUT_THE_SUITE)),
    part("faults-consensus", Work::Tests(CONSENSUS, WITHOUT_THE_SUITE)),
    part("faults-kubernetes", Work::Tests(KUBERNETES, &["--skip=[variants]"])),
    part("faults-mysql", Work::Tests(MYSQL, &["--skip=[variants]"])),
    part("command-kubernetes", Work::Tests(&["cerrojo-cli/stores"], &["kubernetes::"])),
    part("command-mysql", Work::Tests(&["cerrojo-cli/stores"], &["mysql::"])),
    part("command-zookeeper", Work::Tests(&["cerrojo-cli/stores"], &["zookeeper::"])),
    part("faults-others", Work::Tests(OTHER_STORES, WITHOUT_THE_SUITE)),
    part("crowds", Work::Tests(CROWDED, &[THOUSAND, "--skip=[variants]"])),
    part("guides-buckets", Work::Tests(&["cerrojo-cli/guides"], &["bucket::"])),
    part("fences-mysql", Work::Tests(&["cerrojo-tests/fences"], &["mysql"])),
    part("fences-others", Work::Tests(FENCES, &["--skip=mysql"])),
    part("server", Work::Tests(SERVER, &["--skip", SHELL_HOLD])),
    part("server-page", Work::Tests(&[PAGE], &[])),
    part("shell-hold", Work::Tests(&["cerrojo-cli/serve_files"], &[SHELL_HOLD])),
    part("fleets", Work::Other(|| long_forms(&programs::build_benchmarks()?, FLEETS, &[]))),
    part("testbed", Work::Tests(TESTBED, &[])),
    part("lab", Work::Tests(LAB, &["--include-ignored"])),
    part("torture-tests", Work::Tests(TORTURE, &[])),
    part("torture-postgres", Work::Torture(&["postgres", "redis", "local"], "10")),
    part("torture-mysql", Work::Torture(&["mysql"], "10")),
    // MySQL starts more slowly than MariaDB, and a verdict needs 20 faults of each kind.
    part("torture-mysql-versions", Work::TortureVersions("mysql", "13")),
    part("torture-etcd", Work::Torture(&["etcd"], "10")),
    part("torture-redlock", Work::Torture(&["redlock", "bucket"], "10")),
    part("torture-minio", Work::Torture(&["minio"], "10")),
    part("torture-seaweedfs", Work::Torture(&["seaweedfs"], "10")),
    part("torture-nginx", Work::Torture(&["nginx"], "10")),
    // A verdict needs 20 faults of each kind, and ZooKeeper's servers start slowly.
    part("torture-zookeeper", Work::Torture(&["zookeeper"], "14")),
    part("torture-kubernetes", Work::Torture(&["kubernetes"], "10")),
    part("once-postgres", Work::Once(&["postgres"], "10")),
    part("once-mysql", Work::Once(&["mysql"], "12")),
    part("once-minio", Work::Once(&["minio"], "12")),
    part("once-etcd", Work::Once(&["etcd", "bucket"], "10")),
    part("once-zookeeper", Work::Once(&["zookeeper", "local"], "10")),
    part("once-nginx", Work::Once(&["nginx", "redlock"], "10")),
    part("once-kubernetes", Work::Once(&["kubernetes"], "12")),
    part("versions-redis", Work::Versions("redis")),
    part("versions-valkey", Work::Versions("valkey")),
    part("versions-postgres", Work::Versions("postgres")),
    part("versions-mysql", Work::Versions("mysql")),
    part("versions-etcd", Work::Versions("etcd")),
    part("versions-zookeeper", Work::Versions("zookeeper")),
    part("rollout", Work::Other(released::share_locks_with_todays)),
    part("systems-lint", Work::Other(systems::lint_all)),
    part("systems-posix", Work::Other(systems::test_posix)),
    part("systems-wine", Work::Other(systems::test_under_wine)),
    part("systems-wine-suite", Work::Other(systems::run_suite_under_wine)),
    part("systems-wine-readme", Work::Other(systems::readme_under_wine)),
    part("api-library", Work::Other(|| released::apis_are_kept(|name| name == "cerrojo"))),
    part("api-others", Work::Other(|| released::apis_are_kept(|name| name != "cerrojo"))),
    part("features-library", Work::Other(|| each_feature_alone("cerrojo"))),
    part("features-command", Work::Other(|| each_feature_alone("cerrojo-cli"))),
    part("dependencies", Work::Other(dependencies)),
    part("packages", Work::Other(installs::packages)),
    part("install", Work::Other(installs::from_source)),
];

/// Whether `cargo xtask test` leaves this test program to a part.
pub(super) fn takes_over(program: &str) -> bool {
    [TESTBED, &[REPORTS, released::ROLLOUT]].concat().contains(&program)
}

/// The words in the names of the tests that `cargo xtask test` leaves to a part, each after its program.
const LEFT_TO_PARTS: &[(&str, &str)] = &[
    ("cerrojo-tests/postgres", "[faults]"),
    ("cerrojo-tests/postgres", THOUSAND),
    ("cerrojo-tests/redlock", "[faults]"),
    ("cerrojo-tests/redlock", THOUSAND),
    ("cerrojo-tests/zookeeper", "[faults]"),
    ("cerrojo-tests/zookeeper", THOUSAND),
    ("cerrojo-tests/bucket", THOUSAND),
    ("cerrojo-tests/kubernetes", "[faults]"),
    ("cerrojo-tests/kubernetes", THOUSAND),
    ("cerrojo-tests/kubernetes", "_of_16_processes"),
    // Buckets have the same engine, and run these.
    ("cerrojo-tests/kubernetes", "may_be_dropped_at_any_poll"),
    ("cerrojo-tests/mysql", "[clusters]"),
    ("cerrojo-tests/mysql", "[faults]"),
    ("cerrojo-cli/stores", "kubernetes::"),
    ("cerrojo-cli/stores", "mysql::"),
    ("cerrojo-cli/stores", "zookeeper::"),
    ("cerrojo-cli/guides", "bucket::"),
    ("cerrojo-cli/serve_files", "outlasts_"),
    ("cerrojo-lab/torture", "a_seeded_round_breaks_no_promise"),
    ("cerrojo-cli/serve", "[crowd]"),
    (PAGE, "accessibility::"),
    (PAGE, "live::"),
    (PAGE, "proxies::"),
    (PAGE, "search::"),
];

pub(super) fn skip_what_parts_run(program: &mut Program) {
    for (name, tests) in LEFT_TO_PARTS.iter().filter(|(name, _)| *name == program.name) {
        println!("left to `cargo xtask long`: `{tests}` of {name}");
        program.args.push(format!("--skip={tests}"));
    }
}

/// Runs the named parts, or all. One that fails does not stop the others.
pub(crate) fn run(args: &[String]) -> Outcome {
    let parts = select(args)?;
    needs::install_for_long()?;
    let mut steps = Steps::default();
    for part in parts {
        steps.step_anyway(part.name, || part.work.run());
    }
    steps.finish()
}

/// `versions` selects all parts whose names begin with `versions-`.
fn select(words: &[String]) -> Result<Vec<&'static Part>, String> {
    let means = |word: &str, part: &Part| {
        part.name == word || part.name.split_once('-').is_some_and(|(group, _)| group == word)
    };
    if let Some(word) = words.iter().find(|word| !PARTS.iter().any(|part| means(word, part))) {
        let names: Vec<_> = PARTS.iter().map(|part| part.name).collect();
        return Err(format!("there is no part `{word}`; the parts are {}", names.join(", ")));
    }
    let is_meant = |part: &&Part| words.is_empty() || words.iter().any(|word| means(word, part));
    Ok(PARTS.iter().filter(is_meant).collect())
}

impl Work {
    fn run(&self) -> Outcome {
        match self {
            Self::Tests(names, args) => long_forms(&programs::build()?, names, args),
            Self::Versions(server) => runs::run(&servers::tests_on(server, &programs::build()?)?),
            Self::Torture(stores, minutes) => torture(&labs(stores, &["--minutes", minutes])),
            Self::TortureVersions(store, minutes) => {
                torture(&servers::on_each_version(store, &lab(store, &["--minutes", minutes]))?)
            }
            Self::Once(stores, minutes) => {
                torture(&labs(stores, &["--once", "--minutes", minutes]))
            }
            Self::Other(work) => work(),
        }
    }
}

fn long_forms(built: &[Program], names: &[&str], args: &[&str]) -> Outcome {
    let long_form = |name: &&str| {
        let mut program = programs::find(built, name)?;
        program.args.extend(args.iter().map(ToString::to_string));
        program.variables.push((LONG.into(), "1".into()));
        Ok(program)
    };
    runs::run(&names.iter().map(long_form).collect::<Result<Vec<_>, String>>()?)
}

/// The command and the lab, into `target/fast`.
fn build_optimised() -> Outcome {
    let build = "build --locked --profile fast --target-dir target -p cerrojo-cli -p cerrojo-lab";
    process::run(&mut process::cargo(build))
}

/// Behind nginx on etcd, a thousand idle waiters are all that a debug build of the server can do on 2 cores.
fn other_variants() -> Outcome {
    build_optimised()?;
    let (mut built, server) = (programs::build()?, process::root().join("target/fast/cerrojo"));
    for program in &mut built {
        program.variables.push(("CERROJO_TEST_SERVER".into(), server.clone().into()));
    }
    long_forms(&built, OTHER_VARIANTS, VARIANTS)
}

/// The lab exits with 0 only for the verdict "holds". Debug builds would overload 2 cores, which excuses too much.
fn torture(labs: &[Program]) -> Outcome {
    build_optimised()?;
    Runs::of(labs, labs.len())?.conclude()
}

fn labs(stores: &[&str], options: &[&str]) -> Vec<Program> {
    stores.iter().map(|store| lab(store, options)).collect()
}

fn lab(store: &str, options: &[&str]) -> Program {
    Program {
        name: format!("torture/{store}"),
        executable: Some(process::root().join("target/fast/cerrojo-lab")),
        folder: process::root(),
        args: ["torture", "--store", store]
            .iter()
            .chain(options)
            .map(ToString::to_string)
            .collect(),
        ..Program::default()
    }
}

/// Finds code that only another feature makes compile, and a missing feature of a dependency, such as `tokio/net`.
fn each_feature_alone(package: &str) -> Outcome {
    let manifest = files::read(&process::root().join(format!("crates/{package}/Cargo.toml")))?;
    let bare = format!("--locked -p {package} --no-default-features");
    // The command's tests need all stores.
    let lint = |features: &str| match package {
        "cerrojo" => clippy(&format!("{bare} {features}")),
        _ => process::run(&mut process::cargo(&format!("clippy {bare} {features} -- -D warnings"))),
    };
    lint("")?;
    features(&manifest).try_for_each(|feature| lint(&format!("--features {feature}")))
}

fn features(manifest: &str) -> impl Iterator<Item = &str> {
    let table = manifest.lines().skip_while(|line| *line != "[features]").skip(1);
    let lines = table.take_while(|line| !line.starts_with('['));
    let names = lines.filter_map(|line| Some(line.split_once(" = [")?.0));
    names.filter(|name| *name != "default" && !name.starts_with('#'))
}

fn dependencies() -> Outcome {
    beside::resolves()?;
    beside::compiles()?;
    wire::is_up_to_date()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::tree;

    /// The marks of a source with a long form: the variable, or a call that reads it.
    const MARKS: &[&str] = &[LONG, "rounds(", "is_long(", ".variant(", "Suite::variant"];

    #[test]
    fn every_test_with_a_long_form_is_in_a_part() {
        let listed = PARTS.iter().flat_map(|part| match part.work {
            Work::Tests(names, _) => names,
            _ => &[],
        });
        let listed: BTreeSet<_> =
            listed.chain(FLEETS).chain(OTHER_VARIANTS).map(ToString::to_string).collect();
        let sources = tree::texts(&process::root().join("crates"), &["rs"]).unwrap();
        let long = sources.iter().filter(|(_, text)| MARKS.iter().any(|mark| text.contains(mark)));
        let programs = long.filter_map(|(file, _)| match *file.split('/').collect::<Vec<_>>() {
            [package, "tests", target, ..] => {
                Some(format!("{package}/{}", target.trim_end_matches(".rs")))
            }
            _ => None,
        });
        let programs: BTreeSet<_> = programs.collect();
        assert!(programs.contains("cerrojo-tests/redlock"), "{programs:?}");
        assert_eq!(&programs - &listed, BTreeSet::new());
    }

    #[test]
    fn a_part_runs_the_tests_that_are_left_to_it() {
        for (program, tests) in LEFT_TO_PARTS {
            let runs = |part: &Part| match part.work {
                Work::Tests(names, args) => {
                    // Most tests with a thousand are cases of the suite.
                    let spares = |skipped: &str| {
                        !skipped.contains(tests) && (skipped, *tests) != ("[suite]", THOUSAND)
                    };
                    let keeps =
                        |arg: &str| arg.strip_prefix("--skip=").map_or(arg == *tests, spares);
                    let args = args.join("\n").replace("--skip\n", "--skip=");
                    names.contains(program) && args.lines().all(keeps)
                }
                _ => false,
            };
            assert!(PARTS.iter().any(runs), "`{tests}` of {program}");
        }
    }

    #[test]
    fn contributing_describes_every_part() {
        let page = files::read(&process::root().join("CONTRIBUTING.md")).unwrap();
        for Part { name, .. } in PARTS {
            assert!(page.contains(&format!("| `{name}` |")), "CONTRIBUTING.md lacks `{name}`");
        }
    }

    #[test]
    fn parts_are_selected_by_their_name_or_by_their_group() {
        let names = |words: &[&str]| {
            let words: Vec<_> = words.iter().map(ToString::to_string).collect();
            select(&words).map(|parts| parts.iter().map(|part| part.name).collect::<Vec<_>>())
        };
        assert_eq!(names(&[]).unwrap().len(), PARTS.len());
        assert_eq!(names(&["lab", "faults-redis"]).unwrap(), ["faults-redis", "lab"]);
        assert_eq!(names(&["torture"]).unwrap().len(), 11);
        assert!(names(&["redis"]).unwrap_err().contains("versions-redis"));
    }

    #[test]
    fn features_are_read_from_their_table_only() {
        let manifest = "a = [1]\n[features]\ndefault = []\n# b = [2]\nc = []\n\n[x]\nd = []\n";
        assert!(features(manifest).eq(["c"]));
    }
}
