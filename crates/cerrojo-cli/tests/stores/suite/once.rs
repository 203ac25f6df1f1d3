//! Jobs that run once, with a network that fails.

use std::time::Duration;

use cerrojo::{AnyLocker, Instant, Once, Outcome};
use cerrojo_testbed::{ClockSkew, Direction, Proxy};
use cerrojo_tests::runtime;

use super::{Store, Tests, minimum_hold::behind_a_proxy};
use crate::world::{Running, World, eventually};

pub(crate) const TESTS: Tests = &[
    // Proves: once-per-period
    ("a_job_runs_once_wherever_its_connection_is_cut", cut_anywhere),
    // Proves: once-per-key
    ("a_success_is_recorded_after_an_outage_that_outlasts_the_lease", outage_at_the_end),
    // Proves: recorded-skip
    ("a_clock_a_year_ahead_is_an_error_for_its_machine_or_the_next", clock_ahead),
    // Proves: bounded-cost
    ("a_skip_takes_at_most_two_round_trips", |store| {
        let site = store.site();
        let (path, world) = behind_a_proxy(&*site);
        skips_in_two_round_trips(&world, &[path]);
    }),
];

/// No test sees this period end.
pub(crate) const EACH_DECADE: &str = "--once-per=3650d";
const CUTS: u64 = 8;
const ROUND_TRIP: Duration = Duration::from_millis(200);

/// Each job loses another of the answers that follow the connect.
fn cut_anywhere(store: &dyn Store) {
    let site = store.site();
    let (path, world) = behind_a_proxy(&*site);
    let run = |name: &str| {
        let before = path.counts().unwrap().to_client.arrived;
        world.run_script(&[name, EACH_DECADE], &format!("echo ran >> {name}")).assert_code(0);
        assert_eq!(world.read(name), "ran\n");
        assert_eq!(site.world().objects(&["jobs", "runs", name])[0]["state"], "succeeded");
        path.counts().unwrap().to_client.arrived - before
    };
    run("first");
    let (whole, of_a_skip) = (run("whole"), run("whole"));
    // The skip has read a record, which a first run does not find.
    let connect = of_a_skip.saturating_sub(400);
    for cut in 0..CUTS {
        path.cut_after(Direction::ToClient, connect + (whole - connect) * cut / CUTS).unwrap();
        run(&format!("cut-{cut}"));
        path.heal().unwrap();
    }
}

fn outage_at_the_end(store: &dyn Store) {
    let site = store.site();
    let (path, world) = behind_a_proxy(&*site);
    let runner = world.enter("in", &["x", "--once-for=k", "--ttl=6s", "--grace=0"]);
    path.refuse().unwrap();
    path.reset().unwrap();
    world.let_go();
    world.run_script(&["x", "--once-for=k", "-n"], "true").assert_code(69);
    site.world().run_script(&["x"], "true").assert_code(0);
    assert_eq!(site.world().objects(&["jobs", "runs", "x"])[0]["state"], "died");
    path.heal().unwrap();
    runner.finish().assert_code(0);
    world.run_script(&["x", "--once-for=k"], "false").assert_code(0);
}

fn clock_ahead(store: &dyn Store) {
    let (site, clock) = (store.site(), ClockSkew::new().unwrap());
    let (job, mut command) = (["run", "x", "--once-per=1h", "--", "true"], site.world().command());
    clock.set_nanos(365 * 86_400 * 1_000_000_000).unwrap();
    clock.apply(command.args(job));
    let (ahead, right) = (Running::start(command).finish(), site.world().run(&job));
    let (passed, refused, said) = match store.facts().name {
        "etcd" => (ahead, right, "cerrojo jobs forget --from"),
        _ => (right, ahead, "the store's clock shows only"),
    };
    assert_eq!([passed.code(), refused.code()], [0, 69], "{passed:?} {refused:?}");
    assert!(refused.stderr.contains(said), "{refused:?}");

    let mut prune = site.world().command();
    clock.set_nanos(500 * 86_400 * 1_000_000_000).unwrap();
    clock.apply(prune.arg("prune"));
    Running::start(prune).finish().assert_code(0);
    site.world().run(&["jobs", "runs", "x"]).assert_code(0);
}

/// Counts the delays that a new client's skip passes. A busy machine can only add to that count, so the least one decides.
pub(crate) fn skips_in_two_round_trips(world: &World, paths: &[Proxy]) {
    world.run_script(&["far", EACH_DECADE], "true").assert_code(0);
    let once = Once::per(Duration::from_secs(3_650 * 86_400)).unwrap();
    let delay =
        |length| paths.iter().for_each(|path| path.delay(Direction::ToClient, length).unwrap());
    let round_trips = async || {
        delay(Duration::ZERO);
        let locks = AnyLocker::connect(world.store()).await.unwrap();
        delay(ROUND_TRIP);
        let (start, outcome) =
            (Instant::now(), locks.once("far", &once).run(async |_, _| ()).await);
        assert!(matches!(outcome, Ok(Outcome::RunByAnother(_))), "{outcome:?}");
        Instant::now().since(start).as_millis() / ROUND_TRIP.as_millis()
    };
    eventually("a skip in two round trips", || {
        (1..=2).contains(&runtime().block_on(round_trips()))
    });
}
