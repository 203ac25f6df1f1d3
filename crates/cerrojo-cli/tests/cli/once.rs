//! Jobs that run once, on machines whose clocks the tests set.

use cerrojo::UtcTime;
use cerrojo_testbed::{ClockSkew, PowerLoss};
use rustix::process::Signal;
use serde_json::json;

use crate::world::{Finished, Running, World, eventually, is_gone, stay};

const NOTE: &str = "echo $CERROJO_PERIOD$CERROJO_KEY $CERROJO_ATTEMPT >> log";
const NIGHTLY: &str = "--once-at=30 2 * * *";

struct Machines {
    world: World,
    clock: ClockSkew,
    zone: &'static str,
}

impl Machines {
    fn new() -> Self {
        let machines = Self { world: World::new(), clock: ClockSkew::new().unwrap(), zone: "UTC" };
        machines.at("2027-01-02T02:30:00Z");
        machines
    }

    fn at(&self, time: &str) -> &Self {
        self.clock.set_time(time.parse::<UtcTime>().unwrap()).unwrap();
        self
    }

    fn command(&self, words: &[&str]) -> Running {
        let mut command = self.world.command();
        self.clock.apply(command.args(words).env("TZ", self.zone));
        Running::start(command)
    }

    /// A job that notes its start, and then runs `script`.
    fn start(&self, options: &[&str], script: &str) -> Running {
        self.command(&[&["run", "x"], options, &["-c", &format!("{NOTE}; {script}")]].concat())
    }

    /// A job that runs until the file `in` is removed, and then runs `script`.
    fn enter(&self, options: &[&str], script: &str) -> Running {
        let running = self.start(options, &format!("{}; {script}", stay("in")));
        self.world.await_file("in");
        running
    }

    #[track_caller]
    fn run(&self, options: &[&str], code: i32) -> Finished {
        let run = self.start(options, "true").finish();
        run.assert_code(code);
        run
    }

    fn await_waiters(&self, count: usize) {
        eventually("all wait", || self.world.objects(&["show", "x"])[0]["waiting"] == count);
    }

    fn log(&self) -> Vec<String> {
        self.world.read("log").lines().map(str::to_owned).collect()
    }
}

// Proves: once-per-period
#[test]
fn a_start_a_second_early_and_one_hours_late_are_one_period() {
    let machines = Machines::new();
    for time in ["02T02:29:59", "02T02:30:00", "03T02:20:00", "03T02:30:00", "02T02:30:00"] {
        let run = machines.at(&format!("2027-01-{time}Z")).run(&[NIGHTLY], 0);
        assert_eq!([run.stdout, run.stderr], ["", ""]);
    }
    assert_eq!(machines.log(), ["2027-01-02T02:30:00Z 1", "2027-01-03T02:30:00Z 1"]);
}

#[test]
fn the_machines_zone_runs_a_job_once_at_each_change_of_summer_time() {
    let machines = Machines { zone: "Europe/Madrid", ..Machines::new() };
    // In March there is no 02:30, and in October there are two.
    for time in ["03-28T01:00", "03-28T01:30", "10-31T00:30", "10-31T01:30"] {
        machines.at(&format!("2027-{time}:00Z")).run(&[NIGHTLY], 0);
    }
    assert_eq!(machines.log(), ["2027-03-28T01:00:00Z 1", "2027-10-31T00:30:00Z 1"]);
}

#[test]
fn machines_in_two_zones_share_a_period_if_they_name_the_zone() {
    let both = ["2027-01-02T01:30:00Z 1", "2027-01-02T07:30:00Z 1"];
    for (options, expected) in
        [(&[NIGHTLY, "--zone=Europe/Madrid"][..], &both[..1]), (&[NIGHTLY], &both)]
    {
        let mut machines = Machines::new();
        for (zone, half_past_two) in [("Europe/Madrid", "01:30"), ("America/New_York", "07:30")] {
            machines.zone = zone;
            machines.at(&format!("2027-01-02T{half_past_two}:00Z")).run(options, 0);
        }
        assert_eq!(machines.log(), expected);
    }
}

#[test]
fn those_who_wait_exit_as_the_run_did() {
    for (end, own_code, code) in
        [("exit 7", 7, 7), ("kill -KILL $$", 137, 137), ("kill -KILL $PPID; sleep 60", 71, 79)]
    {
        let machines = Machines::new();
        let (first, waiter) =
            (machines.enter(&[NIGHTLY], end), machines.start(&[NIGHTLY, "-w1m"], ""));
        machines.await_waiters(1);
        machines.run(&[NIGHTLY, "-w100ms"], 75);
        machines.world.let_go();
        assert_eq!([first, waiter].map(|it| it.finish().code()), [own_code, code]);
        machines.run(&[NIGHTLY], 0);
        assert_eq!(machines.log().len(), 1);
    }
}

// Proves: once-per-period
#[test]
fn standbys_take_over_from_a_killed_and_a_failed_run_as_often_as_allowed() {
    let (machines, options) = (Machines::new(), [NIGHTLY, "--retries=2"]);
    let first = machines.enter(&options, "");
    let standbys = [(); 4].map(|()| machines.start(&options, "exit 3"));
    machines.await_waiters(4);
    first.signal(Signal::KILL);
    let mut ends = standbys.map(Running::finish).map(|run| (run.code(), run.stderr.is_empty()));
    ends.sort_unstable();
    assert_eq!(ends, [0, 0, 3, 3].map(|code| (code, true)));
    assert_eq!(machines.log(), [1, 2, 3].map(|attempt| format!("2027-01-02T02:30:00Z {attempt}")));
}

#[test]
fn a_standby_leaves_when_the_next_period_begins() {
    let (machines, options) = (Machines::new(), [NIGHTLY, "--retries=2"]);
    let (_first, standby) = (machines.enter(&options, ""), machines.start(&options, ""));
    machines.await_waiters(1);
    assert!(machines.at("2027-01-03T02:30:00Z").run(&options, 75).stderr.contains("has not ended"));
    standby.finish().assert_code(0);
    assert_eq!(machines.log().len(), 1);
}

// Proves: once-per-key
#[test]
fn of_20_pods_one_repeats_a_killed_migration_and_all_go_on() {
    let (machines, options) = (Machines::new(), ["--once-for", "4f2a", "--wait", "10m"]);
    let killed = machines.enter(&options, "");
    let pods = [(); 19].map(|()| machines.start(&options, ""));
    machines.await_waiters(19);
    machines.run(&["--once-for", "4f2a", "-n"], 75);
    killed.signal(Signal::KILL);
    assert_eq!(pods.map(|pod| pod.finish().code()), [0; 19]);
    assert!(machines.run(&[NIGHTLY], 69).stderr.contains("has runs for keys"));
    assert_eq!(machines.log(), ["4f2a 1", "4f2a 2"]);
}

// Proves: once-per-key
#[test]
fn a_migration_that_exits_with_0_when_it_is_stopped_is_repeated() {
    for ends_first in [false, true] {
        let machines = Machines::new();
        let stopped = machines.start(
            &["--once-for=k"],
            &format!("trap 'exit 0' TERM; echo $$ > pid; {}", stay("in")),
        );
        machines.world.await_file("in");
        // As when a supervisor signals all processes: the runner learns of its signal and of the job's end together.
        if ends_first {
            stopped.signal(Signal::STOP);
            machines.world.let_go();
            eventually("the job has ended", || {
                is_gone(machines.world.read("pid").trim().parse().unwrap())
            });
        }
        stopped.signal(Signal::TERM);
        stopped.signal(Signal::CONT);
        stopped.finish().assert_code(143);
        machines.run(&["--once-for=k"], 0);
        assert_eq!(machines.log(), ["k 1", "k 2"]);
    }
}

#[test]
fn a_period_that_exits_with_0_when_it_is_stopped_has_failed() {
    let machines = Machines::new();
    let stopped = machines.start(&[NIGHTLY], &format!("trap 'exit 0' TERM; {}", stay("in")));
    machines.world.await_file("in");
    stopped.signal(Signal::TERM);
    stopped.finish().assert_code(143);
    machines.run(&[NIGHTLY, "-w1m"], 143);
    machines.run(&[NIGHTLY, "--retries=1"], 0);
    assert_eq!(machines.log(), [1, 2].map(|attempt| format!("2027-01-02T02:30:00Z {attempt}")));
}

#[test]
fn a_job_that_wraps_itself_does_not_skip_its_own_run() {
    let (machines, program) = (Machines::new(), env!("CARGO_BIN_EXE_cerrojo"));
    let inner =
        format!("'{program}' --store '{}' run x '{NIGHTLY}' -- true", machines.world.store());
    let run = machines.start(&[NIGHTLY], &inner).finish();
    assert!(run.code() == 75 && run.stderr.contains("deadlock"), "{run:?}");
}

// Proves: recorded-skip
#[test]
fn a_holder_that_records_nothing_is_75() {
    let machines = Machines::new();
    let _holder = machines.world.hold("x");
    let run = machines.run(&[NIGHTLY], 75);
    assert!(run.stderr.contains("has recorded no run for 2027-01-02T02:30:00Z"), "{run:?}");
}

// Proves: recorded-skip
#[test]
fn the_error_after_a_clock_a_year_ahead_names_the_command_that_repairs_it() {
    let machines = Machines::new();
    machines.run(&[NIGHTLY], 0);
    machines.at("2028-01-02T02:30:00Z").run(&[NIGHTLY], 0);
    let said = machines.at("2027-01-02T02:31:00Z").run(&[NIGHTLY], 69).stderr;
    machines.command(&["jobs", "check", "x", "--max-age=25h"]).finish().assert_code(1);
    let (_, command) = said.trim_end_matches(['`', '\n']).rsplit_once("`cerrojo ").unwrap();
    machines.command(&Vec::from_iter(command.split(' '))).finish().assert_code(0);
    machines.run(&[NIGHTLY], 0);
    machines.at("2027-01-03T02:30:00Z").run(&[NIGHTLY], 0);
    assert_eq!(machines.log()[1..], ["2028-01-02T02:30:00Z 1", "2027-01-03T02:30:00Z 1"]);
}

#[test]
fn the_check_fails_for_a_period_in_the_future_and_not_for_a_clock_a_little_ahead() {
    for (schedule, max_age, code, said) in [
        (NIGHTLY, "25h", 0, "x last succeeded"),
        ("--once-per=1h", "25h", 1, "is dated 2027-01-02T06:00:00Z, in the future"),
        ("--once-for=v1", "1h", 1, "is dated 2027-01-02T06:0"),
    ] {
        let machines = Machines::new();
        machines.at("2027-01-02T06:00:00Z").run(&[schedule], 0);
        let check = ["jobs", "check", "x", "--max-age", max_age];
        let checked = machines.at("2027-01-02T02:31:00Z").command(&check).finish();
        assert!(checked.stdout.contains(said), "{said}: {}", checked.stdout);
        checked.assert_code(code);
    }
}

#[test]
fn an_operator_sees_the_last_run_and_the_last_success() {
    let machines = Machines::new();
    let check = || machines.command(&["jobs", "check", "x", "--max-age=2d"]).finish().code();
    assert_eq!(check(), 1);
    machines.run(&[NIGHTLY, "--label=nightly"], 0);
    let second = machines.at("2027-01-03T02:30:00Z").enter(&[NIGHTLY], "");
    let last = &machines.world.objects(&["jobs"])[0]["last_run"];
    assert_eq!(json!([last["state"], last["pid"]]), json!(["running", second.id()]));
    second.signal(Signal::KILL);
    eventually("it has died", || {
        machines.world.objects(&["show", "x"])[0]["job"]["last_run"]["state"] == "died"
    });
    assert_eq!(check(), 0);
    let shown = machines.at("2027-01-04T04:30:00Z").command(&["show", "x"]).finish().stdout;
    for said in [
        "x is free\n  last run: 2027-01-03T02:30:00Z, attempt 1: died, perhaps before it started; ",
        "\n  last success: 2027-01-02T02:30:00Z, attempt 1: succeeded; ",
        " (nightly) from 2027-01-02T02:3",
        "\n  schedule: 30 2 * * * in UTC; next period: 2027-01-04T02:30:00Z, which began 2 h ",
    ] {
        assert!(shown.contains(said), "{said}: {shown}");
    }
    assert_eq!(check(), 1);
}

// Proves: clean-up
#[test]
fn prune_removes_a_yearly_job_only_400_days_after_its_next_period() {
    let machines = Machines::new();
    machines.run(&["--once-at=@yearly"], 0);
    for (day, left) in [("2029-02-03", 1), ("2029-02-05", 0)] {
        machines.at(&format!("{day}T00:00:00Z")).command(&["prune"]).finish().assert_code(0);
        assert_eq!(machines.world.objects(&["jobs"]).len(), left, "{day}");
    }
}

// Proves: once-per-key
#[test]
fn a_success_survives_a_power_loss() {
    let (world, job) = (World::new(), ["run", "x", "--once-for=k", "--", "echo", "ran"]);
    let (power, mut command) = (PowerLoss::new(world.path("")).unwrap(), world.command());
    power.apply(command.args(job));
    assert_eq!(Running::start(command).finish().stdout, "ran\n");
    power.restore().unwrap();
    let again = world.run(&job);
    assert_eq!((again.code(), again.stdout.as_str()), (0, ""), "{again:?}");
}

#[test]
fn wrong_options_are_usage_errors_that_say_where() {
    let machines = Machines::new();
    for (options, said) in [
        (&["--once-at=30 25 * * *"][..], "field 2 of 5, `25`, is no hour"),
        (&[NIGHTLY, "--zone=Mars"], "`Mars` is unknown"),
        (&[NIGHTLY, "--once-per=1h"], "cannot be used with"),
        (&[NIGHTLY, "--shared"], "leave out --shared"),
        (&[NIGHTLY, "--permits=1/2"], "--permits"),
        (&[NIGHTLY, "-a", "y"], "one lock name"),
        (&["--once-per=0"], "from 100 ms"),
        (&["--once-per=1w"], "h or d"),
        (&["--once-per=1d", "--zone=UTC"], "--zone needs --once-at"),
        (&["--once-for="], "cannot be empty"),
        (&["--once-for=k", "--retries=1"], "leave out --retries"),
        (&["--retries=1"], "--retries needs"),
    ] {
        let run = machines.run(options, 64);
        assert!(run.stderr.contains(said), "{run:?}");
    }
    machines.world.run(&["run", "x", NIGHTLY]).assert_code(64);
    machines.world.run(&["jobs", "forget", "x"]).assert_code(64);
    let machines = Machines { zone: ":Europe/Madird", ..machines };
    assert!(machines.run(&[NIGHTLY], 64).stderr.contains("the variable TZ"));
    assert!(machines.log().is_empty());
}
