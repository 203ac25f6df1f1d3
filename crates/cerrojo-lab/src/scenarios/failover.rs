//! `failover`: asynchronous replication loses the last grants.

use std::io;

use cerrojo_testbed::{Direction, MySqlServer, PostgresServer, RedisServer};

use super::harness::{
    Actor, Attempt, Case, Expected, LONG_TTL, Nodes, Play, Scenario, Scene, contest, init_store,
    postgres_url, replicate_by_proxy, watching,
};
use crate::servers::{Kind, MySql};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "failover",
    sentence: "An asynchronous replica is promoted before it has received the grant.",
    cases: || {
        let case = |kind| Case::new(kind, Expected::TWO_HOLDERS).both_ways();
        [Kind::Redis, Kind::Postgres, Kind::MySql].into_iter().flat_map(case).collect()
    },
    ttl: |_| LONG_TTL,
    programs: &[],
    play: |attempt| match attempt.kind() {
        Kind::Redis => redis(attempt),
        Kind::MySql => mysql(attempt),
        _ => postgres(attempt),
    },
};

const PRIMARY: &str = "primary";
const REPLICA: &str = "replica";

fn redis(attempt: &Attempt<'_>) -> Play {
    let nodes = Nodes::named(attempt, vec![PRIMARY, REPLICA], |_| RedisServer::builder())?;
    let ((_, primary), (_, replica)) = (nodes.at(0)?, nodes.at(1)?);
    let link = replicate_by_proxy(replica, primary)?;
    let about = "Redis has no tokens, so the storage cannot tell the two holders apart.";
    let scene = &attempt.begin(&nodes.names, &[SCENARIO.sentence, about])?;
    let urls = [primary, replica].map(|server| nodes.url(&[server.port()], ""));
    let promote = || primary.kill().and_then(|()| replica.promote());
    watching(scene, &nodes, || story(scene, &urls, || link.hold(Direction::ToClient), promote))
}

fn postgres(attempt: &Attempt<'_>) -> Play {
    let like = PostgresServer::builder().fast();
    let primary = attempt.own(PRIMARY, like.start()?, PostgresServer::log);
    init_store(&primary)?;
    let replica = attempt.own(REPLICA, like.standby_of(&primary).start()?, PostgresServer::log);
    replica.await_caught_up(&primary)?;
    let about = "The new primary's tokens jump up, so a fence refuses the first holder.";
    let scene = &attempt.begin(&[PRIMARY, REPLICA], &[SCENARIO.sentence, about])?;
    let url = postgres_url(&primary, &[primary.port(), replica.port()]);
    let promote = || primary.kill().and_then(|()| replica.promote());
    story(scene, &[url.clone(), url], || stop_receiving(scene, &replica), promote)
}

fn stop_receiving(scene: &Scene<'_>, replica: &PostgresServer) -> io::Result<()> {
    replica.superuser_sql("ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()")?;
    let receivers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'";
    scene.await_that("the end of replication", || Ok(replica.superuser_sql(receivers)? == "0"))
}

fn mysql(attempt: &Attempt<'_>) -> Play {
    let like = MySqlServer::builder().binary_log();
    let primary = attempt.own(PRIMARY, like.start()?, MySqlServer::log);
    MySql::init(&primary)?;
    let replica = attempt.own(REPLICA, primary.replica()?, MySqlServer::log);
    let about = "Tokens come from the server's clock, so a fence refuses the first holder.";
    let scene = &attempt.begin(&[PRIMARY, REPLICA], &[SCENARIO.sentence, about])?;
    let url = MySql::url_at(&[primary.port(), replica.port()]);
    let promote = || primary.kill().and_then(|()| replica.promote());
    story(scene, &[url.clone(), url], || replica.stop_replicating(), promote)
}

/// The URLs are for before and after the failover.
fn story(
    scene: &Scene<'_>,
    [before, after]: &[String; 2],
    lag: impl FnOnce() -> io::Result<()>,
    promote: impl FnOnce() -> io::Result<()>,
) -> Play {
    let mut first = Actor::enter(scene, 1, before)?;
    let lagging = scene.stage.fault("lags behind", &[REPLICA]);
    lag()?;
    scene.step("The replica falls behind.")?;
    first.acquire()?;
    first.read()?;

    let _down = scene.stage.fault("killed", &[PRIMARY]);
    promote()?;
    lagging.end()?;
    scene.step("The primary is killed, and the replica takes its place.")?;

    let mut second = Actor::enter(scene, 2, after)?;
    contest(&mut first, &mut second)?;
    if let Some((old, new)) = first.token.zip(second.token) {
        scene.expect("the token jumped up at the promotion", new > old + 1);
    }
    Ok(())
}
