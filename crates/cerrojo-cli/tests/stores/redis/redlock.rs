//! Three servers that know nothing of each other.

use std::time::Duration;

use cerrojo_testbed::{Direction, Proxy, RedisServer, Reply};

use super::{PASSWORD, Servers};
use crate::{
    suite::{Tests, as_owner, once, queue},
    world::{World, answer},
};

pub(crate) const TESTS: Tests<Servers> = &[
    ("redlock_runs_and_excludes", redlock_runs_and_excludes),
    ("redlock_serves_every_command", redlock_serves_every_command),
    ("redlock_goes_on_without_one_of_three", redlock_goes_on_without_one_of_three),
    (
        "redlock_says_that_new_servers_have_no_vote_yet",
        redlock_says_that_new_servers_have_no_vote_yet,
    ),
    // Proves: recorded-skip
    ("redlock_skips_a_job_only_once_a_majority_has_its_run", a_run_on_a_minority),
    ("redlock_asks_a_slow_node_before_it_starts_a_job_anew", a_run_on_a_slow_node),
    ("redlock_skips_a_job_in_at_most_two_round_trips", a_skip_from_afar),
    ("redlock_keeps_to_its_longest_ttl", redlock_keeps_to_its_longest_ttl),
    ("redlock_refuses_a_minimum_hold_above_its_longest_ttl_before_the_job", minimum_hold),
    ("a_label_that_the_format_cannot_store_gives_a_warning", label_in_another_format),
    ("redlock_dead_waiters_leave_whatever_their_ttl", |_| {
        on_three_nodes(queue::dead_waiters_leave);
    }),
    ("redlock_an_operator_sees_and_removes_waiters", |_| {
        on_three_nodes(queue::waiters_are_seen_and_removed);
    }),
    ("redlock_a_refusal_names_an_ended_job_and_a_set", |_| {
        on_three_nodes(queue::a_refusal_names_its_reason);
    }),
];

/// The options of servers that were started a moment ago, on a machine that may be busy.
const AT_ONCE: &str = "restart_grace_ms=0&node_limit_ms=1000";

/// Servers whose user has exactly the documented permissions.
fn started(options: &str) -> (Vec<RedisServer>, World) {
    let rights = format!(
        "on >{PASSWORD} resetchannels ~cerrojo:* &cerrojo:* {} +config|get +script|load",
        rights()
    );
    let builder = RedisServer::builder().user("locker", &rights);
    let servers: Vec<_> = (0..3).map(|_| builder.start().unwrap()).collect();
    let hosts: Vec<_> = servers.iter().map(RedisServer::address).collect();
    let world = World::on(format!("redlock://locker:{PASSWORD}@{}?{options}", hosts.join(",")));
    (servers, world)
}

fn on_three_nodes(proof: fn(&World)) {
    let (_servers, world) = started(&format!("{AT_ONCE}&ttl_max_ms=600000"));
    proof(&world);
}

/// The documented permissions for a single Redis server, without `+wait`, which is for replicas.
fn rights() -> String {
    let page = include_str!("../../../../../docs/backends/redis.md");
    let (_, rule) = page.split_once("\nuser locker ").unwrap();
    let (rule, _) = rule.split_once("```").unwrap();
    let words = rule.split_whitespace().filter(|word| word.starts_with('+') && *word != "+wait");
    words.collect::<Vec<_>>().join(" ")
}

fn redlock_runs_and_excludes(_: &Servers) {
    let (_servers, world) = started(&format!("{AT_ONCE}&ttl_max_ms=600000"));
    let script = "echo $CERROJO_LOCK ${CERROJO_TOKEN-none} ${CERROJO_STORE-none}; exit 7";
    let run = world.run_script(&["w"], script);
    run.assert_code(7);
    assert_eq!(run.stdout, "w none none\n");
    let holder = world.hold("x");
    let refused = world.run_script(&["x", "-n"], "true");
    refused.assert_code(75);
    assert!(refused.stderr.contains(&format!("pid {}", holder.id())), "{refused:?}");
    let waiter = world.start_script(&["x"], "true");
    world.let_go();
    holder.finish().assert_code(0);
    waiter.finish().assert_code(0);
}

fn redlock_serves_every_command(_: &Servers) {
    let (servers, world) = started(AT_ONCE);
    let first = answer(&world.run(&["acquire", "x"]));
    answer(&world.run(&["acquire", "y/1"]));
    let has = |server: &&RedisServer| server.command(&["EXISTS", "cerrojo:{x}"]).unwrap() == "1";
    assert!(servers.iter().filter(has).count() >= 2);
    assert_eq!(answer(&as_owner(&world, &first, &["renew", "x"]))["owner"], first["owner"]);
    let listed = world.run(&["ls"]).stdout;
    assert!(listed.contains("x is held") && listed.contains("y/1 is held"), "{listed}");
    assert_eq!(answer(&world.run(&["show", "x", "--json"]))["pid"], std::process::id());
    as_owner(&world, &first, &["release", "x"]).assert_code(0);
    as_owner(&world, &first, &["release", "x"]).assert_code(79);
    world.run(&["show", "x"]).assert_code(1);
    world.run(&["break", "y/1", "--yes", "--now"]).assert_code(0);
    world.run(&["show", "y/1"]).assert_code(1);
    world.run(&["prune"]).assert_code(0);
    world.run(&["store", "init"]).assert_code(0);
}

fn redlock_goes_on_without_one_of_three(_: &Servers) {
    let (servers, world) = started(AT_ONCE);
    let first = answer(&world.run(&["acquire", "x"]));
    // A majority has it now, and after a renewal all have.
    answer(&as_owner(&world, &first, &["renew", "x"]));
    servers[0].kill().unwrap();
    world.run(&["acquire", "x", "-n"]).assert_code(75);
    as_owner(&world, &first, &["release", "x"]).assert_code(0);
    world.run_script(&["x", "-n"], "true").assert_code(0);
    servers[1].kill().unwrap();
    let refused = world.run_script(&["x", "-n"], "true");
    refused.assert_code(69);
    for server in &servers[..2] {
        assert!(refused.stderr.contains(&server.address()), "{refused:?}");
    }
    assert!(!refused.stderr.contains(PASSWORD), "{refused:?}");
}

fn redlock_says_that_new_servers_have_no_vote_yet(_: &Servers) {
    let (_servers, world) = started("node_limit_ms=1000");
    let refused = world.run_script(&["x", "-n"], "true");
    refused.assert_code(69);
    assert!(refused.stderr.contains("no quorum"), "{refused:?}");
    assert!(refused.stderr.contains("no vote for another"), "{refused:?}");
    assert!(refused.stderr.contains("restarted"), "{refused:?}");
    // A waiter gets the lock after the grace period.
    let (_servers, world) = started("ttl_max_ms=3000&node_limit_ms=100");
    world.run_script(&["x", "--ttl", "3s"], "true").assert_code(0);
}

fn redlock_keeps_to_its_longest_ttl(_: &Servers) {
    let (_servers, world) = started(AT_ONCE);
    world.run(&["acquire", "x", "--ttl", "61s"]).assert_code(69);
    let held = answer(&world.run(&["acquire", "x", "--ttl", "1m"]));
    as_owner(&world, &held, &["renew", "x", "--ttl", "61s"]).assert_code(69);
    as_owner(&world, &held, &["renew", "x", "--ttl", "1m"]).assert_code(0);
}

fn minimum_hold(_: &Servers) {
    let (_servers, world) = started(AT_ONCE);
    let run = world.run_script(&["x", "-n", "-E", "0", "--hold-at-least", "5m"], "touch ran");
    run.assert_code(69);
    assert!(run.stderr.contains("--hold-at-least") && run.stderr.contains("ttl_max_ms"), "{run:?}");
    assert!(!world.path("ran").exists());
    // The cron guide's advice. The refused run has left the lock free.
    let world = World::on(format!("{}&ttl_max_ms=300000", world.store()));
    let run = world.run_script(&["x", "-n", "--hold-at-least", "5m"], "true");
    assert_eq!((run.code(), run.stderr.as_str()), (0, ""));
    let shown = answer(&world.run(&["show", "x", "--json"]));
    assert!(shown["ends_in_ms"].as_u64().unwrap() > 60_000, "{shown}");
}

fn label_in_another_format(servers: &Servers) {
    let site = servers.store();
    for scheme in ["redis:", "redlock:"] {
        let url = site.world.store().replacen("redis:", scheme, 1);
        let grace = if scheme == "redlock:" { AT_ONCE } else { "call_limit_ms=5000" };
        let world = World::on(format!("{url}?{grace}&format=rslock"));
        let run = world.run(&["lead", "x", "--label", "ann", "--", "true"]);
        run.assert_code(0);
        assert!(run.stderr.contains("--label") && run.stderr.contains("format"), "{run:?}");
    }
}

fn a_run_on_a_minority(_: &Servers) {
    let ((servers, world), key) = (started(AT_ONCE), "cerrojo:{x}:job");
    let run = || world.run_script(&["x", "-n", once::EACH_DECADE], "echo ran >> log").code();
    // With one node away, each read has to hear both others.
    servers[2].kill().unwrap();
    assert_eq!(run(), 0);
    for forgetful in &servers[..2] {
        assert_eq!(forgetful.command(&["DEL", key]).unwrap(), Reply::Integer(1));
        assert_eq!(run(), 0);
    }
    servers[0].command(&["DEL", key]).unwrap();
    servers[0].command(&["ACL", "SETUSER", "locker", "-hset"]).unwrap();
    assert_eq!((run(), world.read("log").as_str()), (69, "ran\n"));
}

fn behind_proxies() -> (Vec<RedisServer>, Vec<Proxy>, World) {
    let (servers, near) = started(AT_ONCE);
    let paths = Vec::from_iter(servers.iter().map(|server| Proxy::start(server.port()).unwrap()));
    let moved = |url: String, (server, path): (&RedisServer, &Proxy)| {
        url.replace(&server.address(), &path.address())
    };
    let url = servers.iter().zip(&paths).fold(near.store().to_owned(), moved);
    (Vec::from_iter(servers), paths, World::on(url))
}

fn a_skip_from_afar(_: &Servers) {
    let (_servers, paths, world) = behind_proxies();
    once::skips_in_two_round_trips(&world, &paths);
}

fn a_run_on_a_slow_node(_: &Servers) {
    let (servers, paths, world) = behind_proxies();
    let run =
        |name| world.run_script(&[name, once::EACH_DECADE], &format!("echo {name} >> log")).code();
    paths[0].refuse().unwrap();
    assert_eq!(run("x"), 0);
    paths[0].heal().unwrap();
    servers[1].command(&["DEL", "cerrojo:{x}:job"]).unwrap();
    paths[2].delay(Direction::ToClient, Duration::from_millis(150)).unwrap();
    assert_eq!(run("x"), 0);
    // A node that never answers does not keep a new job from running.
    paths[2].delay(Direction::ToClient, Duration::from_secs(600)).unwrap();
    assert_eq!((run("y"), world.read("log").as_str()), (0, "x\ny\n"));
}
