//! A script whose `cerrojo run --hold-at-least` does not end, with the real program and Redis.

use std::{
    env, io, iter,
    sync::atomic::{AtomicBool, AtomicUsize},
    thread,
    time::Duration,
};

use cerrojo::Deadline;
use cerrojo_testbed::{Fork, Proxy};
use rustix::process::{Signal, pidfd_send_signal};

use super::{Act, Fate, Order, Request, Script, Setup, Tool, Work, World, open, warning_of_hold};
use crate::{
    history::{Event, Start, Told, Transcript},
    interrupt,
    judge::{LIMIT, ProgressRule, judge_all},
    servers::Kind,
    stage::PATIENCE,
    torture::{
        links::Links,
        site::{Part, Site, Store},
    },
};

const TTL: Duration = Duration::from_secs(3600);

/// So long that a fault at the grant comes before the answer to the runner's next call.
const ROUND_TRIP: Duration = Duration::from_secs(2);

/// What happens when the runner has its lock.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Outage,
    /// The history says that the outage is over at once. To the judge, the runner does not recover from it.
    OutageThatSeemsShort,
    RunnerStops,
}

/// Runs a command with this hold.
fn run(hold: Duration, fault: Fault) -> io::Result<Transcript> {
    let site = &Site::open(&Store::Kind(Kind::Redis), Part::Jobs)?;
    let stage = &site.stage(Start::default())?;
    let world = World {
        stage,
        site,
        command: None,
        fork: Fork::new()?,
        end: Deadline::after(TTL),
        is_over: &AtomicBool::new(false),
        by_library: AtomicUsize::new(0),
        by_command: AtomicUsize::new(0),
    };
    let links = Links::new(&site.ports(), iter::repeat(ROUND_TRIP))?;
    let far = stage.fault("far away", &["user"]).delaying(ROUND_TRIP);
    let setup = Setup {
        client: "user".to_owned(),
        url: site.url(&links.ports(), false) + "?call_limit_ms=30000",
        history: stage.history().path().to_owned(),
        is_multi_thread: false,
    };
    // Unit tests are built into a folder below the programs.
    let own = env::current_exe()?;
    let program = own.ancestors().map(|folder| folder.join("cerrojo")).find(|it| it.is_file());
    let program = program.expect("`cerrojo` is not built");
    let mut script = Script::new(&world, &program, setup);
    let notes = script.notes.clone();

    let request = Request { ttl: TTL, wait: Duration::ZERO, share: "exclusive".to_owned() };
    let (length, fate) = (Duration::ZERO, Fate::Succeeds);
    let act = Act::Run(request, Work { length, is_set: false, hold_at_least: Some(hold), fate });
    let names = ["a", "b"].map(str::to_owned);
    let order = Order { act, names, owner: String::new(), polls_max: None };
    let grant = || {
        let belief = |event| if let Event::Sure(sure) = event { Some(sure) } else { None };
        Ok(notes.read(0, "\"user/")?.into_iter().find_map(belief))
    };
    let force = || {
        let grant = interrupt::await_that("the grant", PATIENCE, grant)?;
        far.end()?;
        if fault == Fault::RunnerStops {
            let pid = grant.client.strip_prefix("user/").unwrap().parse().unwrap();
            pidfd_send_signal(open(pid).unwrap(), Signal::STOP)?;
            return Ok(None);
        }
        let outage = stage.fault("connections cut", &["user"]);
        links.each(Proxy::refuse)?;
        links.each(Proxy::reset)?;
        io::Result::Ok((fault == Fault::Outage).then_some(outage))
    };
    thread::scope(|scope| {
        let outage = scope.spawn(force);
        let acted = script.act(&order);
        outage.join().unwrap().and(acted)
    })?;
    stage.transcript()
}

fn broken_rules(transcript: &Transcript) -> Vec<ProgressRule> {
    Vec::from_iter(judge_all(transcript, LIMIT).progress.findings.iter().map(|it| it.rule))
}

fn assert_excused_failure(transcript: &Transcript) {
    let told = Vec::from_iter(transcript.setbacks.iter().map(|(_, setback)| setback.told));
    assert_eq!(told, [Told::Failed], "{:?}", transcript.setbacks);
    assert_eq!(broken_rules(transcript), []);
}

#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn an_outage_after_the_command_excuses_a_runner_that_waits() {
    assert_excused_failure(&run(TTL, Fault::Outage).unwrap());
}

/// The runner asks the store about a hold above the TTL before it starts the command.
#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn an_outage_before_the_command_excuses_a_runner_that_waits() {
    assert_excused_failure(&run(TTL * 2, Fault::Outage).unwrap());
}

#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn a_runner_that_waits_long_after_a_fault_violates_progress() {
    let transcript = run(TTL, Fault::OutageThatSeemsShort).unwrap();
    assert_eq!(broken_rules(&transcript), [ProgressRule::NeedlessError]);
}

#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn a_runner_that_hangs_without_a_notice_ends_the_torture() {
    let error = run(TTL, Fault::RunnerStops).unwrap_err();
    assert!(error.to_string().contains("in vain for the end of user/"), "{error}");
}

#[test]
fn a_later_line_does_not_hide_the_warning_of_a_hold() {
    let hold = r#"{"warning":{"message":"`a` may be free before --hold-at-least ends"}}"#;
    let other = r#"{"warning":{"message":"not all locks were released in time"}}"#;
    let notice = r#"{"waiting":{"error":{"message":"`a` has to stay held for --hold-at-least"}}}"#;
    assert_eq!(warning_of_hold(&[notice, other].join("\n")), None);
    assert_eq!(warning_of_hold(&[other, hold, notice].join("\n")), Some((Told::Lost, hold)));
    assert_eq!(warning_of_hold(&[notice, hold, other].join("\n")), Some((Told::Failed, hold)));
}
