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

use super::{Act, Fate, Order, Request, Script, Setup, Tool, Work, World, open};
use crate::{
    history::{Event, Note, Setback, Start, Sure, Told},
    interrupt,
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

/// Runs a command with this hold, and forces `fault` when the runner has its lock. Returns the script's setbacks.
fn run(hold: Duration, fault: fn(&Links, &Sure) -> io::Result<()>) -> io::Result<Vec<Setback>> {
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
    let setup = Setup {
        client: "user".to_owned(),
        url: site.url(&links.ports(), false) + "?call_limit_ms=30000",
        history: stage.history().path().to_owned(),
        is_multi_thread: false,
    };
    // Unit tests are built into `deps`, below the programs.
    let program = env::current_exe()?.parent().unwrap().with_file_name("cerrojo");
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
    thread::scope(|scope| {
        let fault =
            scope.spawn(|| fault(&links, &interrupt::await_that("the grant", PATIENCE, grant)?));
        let acted = script.act(&order);
        fault.join().unwrap().and(acted)
    })?;
    let setback = |note| if let Note::Setback(setback) = note { Some(setback) } else { None };
    Ok(notes.read(0, "\"setback\"")?.into_iter().filter_map(setback).collect())
}

fn cut_for_good(links: &Links, _: &Sure) -> io::Result<()> {
    links.each(Proxy::refuse).and_then(|()| links.each(Proxy::reset))
}

fn assert_gave_up(setbacks: &[Setback]) {
    let [Setback { told: Told::Failed, why: Some(why), .. }] = setbacks else {
        panic!("not one failure: {setbacks:?}");
    };
    assert!(why.contains("--hold-at-least"), "{why}");
}

#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn an_outage_after_the_command_is_a_failure_that_needs_a_fault() {
    assert_gave_up(&run(TTL / 2, cut_for_good).unwrap());
}

/// The runner asks the store about a hold above the TTL before it starts the command.
#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn an_outage_before_the_command_is_a_failure_that_needs_a_fault() {
    assert_gave_up(&run(TTL * 2, cut_for_good).unwrap());
}

#[test]
#[ignore = "it needs Redis, and waits for a minute: `cargo xtask long lab` runs it"]
fn a_runner_that_hangs_without_a_notice_ends_the_torture() {
    let stop = |_: &Links, grant: &Sure| {
        let pid = grant.client.strip_prefix("user/").unwrap().parse().unwrap();
        Ok(pidfd_send_signal(open(pid).unwrap(), Signal::STOP)?)
    };
    let error = run(TTL / 2, stop).unwrap_err();
    assert!(error.to_string().contains("in vain for the end of user/"), "{error}");
}
