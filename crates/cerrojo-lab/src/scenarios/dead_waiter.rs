//! `dead-waiter`: the `Lock` call of etcd 3.4 does not check that its waiter is still in the queue.

use std::{io, time::Duration};

use cerrojo_testbed::EtcdServer;

use super::harness::{
    Actor, Attempt, Case, Expected, LONG_TTL, Lock, Part, Play, Scenario, Scene, comes_about,
    contest, missed,
};
use crate::{client::Order, servers::Kind};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "dead-waiter",
    sentence: "The lease of a waiter ends in etcd's queue, and then the lock is released.",
    cases: || {
        vec![
            Case::new(Kind::Etcd, Expected::SAFE),
            Case::new(Lock::EtcdLockApi, Expected::TWO_HOLDERS),
        ]
    },
    ttl: |_| TTL,
    programs: &[],
    play,
};

/// The shortest TTL that etcd grants with its default settings.
const TTL: Duration = Duration::from_secs(2);

/// How long a waiter may take to join the queue.
const ARRIVAL: Duration = Duration::from_secs(5);

/// The first version whose `Lock` checks that the waiter's key is still there.
const FIXED_IN: [u32; 2] = [3, 5];

fn play(attempt: &Attempt<'_>) -> Play {
    let etcd = attempt.own("etcd", EtcdServer::builder().fast().start()?, EtcdServer::log);
    let (version, is_ours) = (version(&etcd)?, attempt.case.lock != Lock::EtcdLockApi);
    let about = if is_ours {
        "Cerrojo checks that the waiter's key is still there. If not, it queues again.".to_owned()
    } else if is_fixed(&version) {
        attempt.expect_instead(Expected::SAFE);
        format!("etcd {version} has the fix of 3.5: its Lock call fails. That of 3.4 succeeds.")
    } else {
        format!("The Lock call of etcd {version} succeeds all the same, and this client trusts it.")
    };
    let scene = &attempt.begin(&["etcd"], &[SCENARIO.sentence, &about])?;
    let url = if is_ours { format!("etcd://{}", etcd.address()) } else { etcd.address() };
    // The client of the Lock call never renews, and its lease must outlast the waiter's.
    let enter = |number| Part::new(scene, number, &url).ttl(LONG_TTL + scene.ttl).enter();
    let (mut first, mut waiter, mut third) = (enter(1)?, Actor::enter(scene, 2, &url)?, enter(3)?);

    first.acquire()?;
    let_lease_end(scene, &etcd, &mut waiter)?;
    first.require_lock()?;
    first.add_one()?;
    let is_granted = waiter.hear_grant()?.is_none();
    if !is_granted {
        scene.expect("etcd told client-2 that its lease had ended", !is_ours);
        third.acquire()?;
        return third.add_one();
    }
    let has_key = keys(&etcd)? > 0;
    waiter.read()?;
    match is_ours {
        true => scene.expect("client-2 got the lock by a new key", has_key),
        false => scene.expect("etcd had no key for the lock that it granted", !has_key),
    }
    contest(&mut waiter, &mut third).map(drop)
}

fn let_lease_end(scene: &Scene<'_>, etcd: &EtcdServer, waiter: &mut Actor<'_>) -> Play {
    waiter.tell(Order::Acquire)?;
    if !comes_about(ARRIVAL, || Ok(keys(etcd)? > 1))? {
        return missed("client-2 was not seen in the queue");
    }
    let pause = scene.stage.fault("SIGSTOP", &[waiter.name()]);
    waiter.child.freeze()?;
    waiter.step("waits in the queue, and is stopped")?;
    scene.await_that("the end of the waiter's lease", || Ok(keys(etcd)? <= 1))?;
    scene.step(
        "The lease of client-2 ends, and its key is deleted. client-2 wakes, and waits on.",
    )?;
    pause.end()?;
    Ok(waiter.child.thaw()?)
}

/// The holders and waiters of the only lock in this etcd.
fn keys(etcd: &EtcdServer) -> io::Result<usize> {
    let keys = etcd.etcdctl(&["get", "--prefix", "--keys-only", "--command-timeout=30s", ""])?;
    Ok(keys.lines().filter(|key| key.contains("job-")).count())
}

fn version(etcd: &EtcdServer) -> io::Result<String> {
    let status = etcd.etcdctl(&["endpoint", "status", "--command-timeout=30s"])?;
    let version = status.split(", ").nth(2).map(str::to_owned);
    version.ok_or_else(|| io::Error::other(format!("etcd tells no version: {status}")))
}

fn is_fixed(version: &str) -> bool {
    version.split('.').map_while(|number| number.parse::<u32>().ok()).ge(FIXED_IN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_from_3_5_on_has_the_fix() {
        let versions = ["3.3.25", "3.4.45", "3.5.0", "3.10.1", "4.0.0-alpha.1"];
        assert_eq!(versions.map(is_fixed), [false, false, true, true, true]);
    }
}
