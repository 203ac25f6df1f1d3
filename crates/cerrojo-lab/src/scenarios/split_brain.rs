//! `partition --variant split-brain`: Sentinel promotes a replica while the old primary runs on.

use std::{io, time::Duration};

use cerrojo_testbed::{Direction, Proxy, RedisServer, Sentinels};

use super::harness::{Actor, Attempt, Play, Scene, missed, replicate_by_proxy};

/// The holders renew every 2 s, and a stall of twice that does no harm.
pub(super) const TTL: Duration = Duration::from_secs(6);

const PRIMARY: &str = "primary";
const REPLICA: &str = "replica";

const ABOUT: [&str; 2] = [
    "The network parts the Redis primary from its replica and the Sentinels. client-1 is on the primary's side.",
    "Each side then has a primary and a holder, and both holders renew.",
];

pub(super) fn play(attempt: &Attempt<'_>) -> Play {
    let all = attempt.own("redis", Sentinels::start()?, logs);
    let [primary, replica] = all.servers();
    let link = replicate_by_proxy(replica, primary)?;
    all.sentinels().iter().try_for_each(|sentinel| monitor(sentinel, &link))?;
    let scene = &attempt.begin(&[PRIMARY, REPLICA], &ABOUT)?;
    scene.await_that("Sentinels that know each other", || are_complete(&all))?;
    let mut first = Actor::enter(scene, 1, &format!("redis://{}", primary.address()))?;

    let _parted = scene.stage.fault("cut off from the Sentinels", &[PRIMARY]);
    link.hold(Direction::ToClient)?;
    link.hold(Direction::ToServer)?;
    scene.step("The primary is cut off from the replica and the Sentinels.")?;
    first.acquire()?;
    first.read()?;
    if all.await_failover(&primary.address()).is_err() {
        return missed("the Sentinels did not agree on a failover");
    }
    scene.step("The Sentinels promote the replica.")?;

    let sentinels = all.sentinels().each_ref().map(RedisServer::address).join(",");
    let url = format!("redis+sentinel://{sentinels}/{}", Sentinels::NAME);
    hold_together(scene, &mut first, &mut Actor::enter(scene, 2, &url)?)
}

fn hold_together<'a>(scene: &Scene<'_>, first: &mut Actor<'a>, second: &mut Actor<'a>) -> Play {
    second.acquire()?;
    second.read()?;
    let before = [first.status()?.renewals, second.status()?.renewals];
    for (holder, renewals) in [&mut *first, &mut *second].into_iter().zip(before) {
        scene.await_that("a renewal", || {
            holder.status().map(|now| now.renewals > renewals || !now.is_sure)
        })?;
        holder.require_lock()?;
    }
    scene.step("Both clients have renewed their leases.")?;
    scene.expect("both holders renewed, and neither saw a loss", true);
    second.write()?;
    first.write()?;
    second.release()?;
    Ok(first.release()?)
}

/// Makes a Sentinel reach the primary by the link that will be cut.
fn monitor(sentinel: &RedisServer, link: &Proxy) -> io::Result<()> {
    let (name, port) = (Sentinels::NAME, link.port().to_string());
    sentinel.command(&["SENTINEL", "REMOVE", name])?;
    sentinel.command(&["SENTINEL", "MONITOR", name, "127.0.0.1", &port, "2"])?;
    for (option, ms) in [("down-after-milliseconds", "1500"), ("failover-timeout", "3000")] {
        sentinel.command(&["SENTINEL", "SET", name, option, ms])?;
    }
    // After a stall of 2 s a Sentinel would do nothing for 30 s. Before Redis 7 that cannot be changed.
    drop(sentinel.command(&["SENTINEL", "DEBUG", "tilt-trigger", "60000"]));
    Ok(())
}

fn are_complete(all: &Sentinels) -> io::Result<bool> {
    let is_complete = |sentinel: &RedisServer| {
        let replicas = sentinel.command(&["SENTINEL", "REPLICAS", Sentinels::NAME])?.to_string();
        let is_linked = replicas.contains("master-link-status ok");
        Ok(is_linked && sentinel.info("master0")?.ends_with("slaves=1,sentinels=3"))
    };
    let each: io::Result<Vec<_>> = all.sentinels().iter().map(is_complete).collect();
    Ok(!each?.contains(&false))
}

fn logs(all: &Sentinels) -> io::Result<String> {
    all.servers().iter().chain(all.sentinels()).map(RedisServer::log).collect()
}
