//! Leases that have expired. Until its next sweep, etcd still lets a key move into one.

use std::time::Duration;

use cerrojo::{LockName, clock, spi::Backend};
use cerrojo_testbed::{Direction, Proxy};
use cerrojo_tests::{Outcome, named, ttl};
use libtest_mimic::Trial;

use super::site::{Site, Sites, connect};

const TTL_MS: u64 = 9_000;
/// The move comes three round trips after the grant of its lease, so just after that has expired.
const ROUND_TRIP: Duration = Duration::from_millis(TTL_MS / 3 + 10);
/// The sweep comes every 500 ms, and may be just before one of the moves.
const STARTS_MS: [u64; 3] = [0, 170, 340];

pub(super) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.apart(name, proof);
        self::a_slow_renewal_by_owner_id_moves_no_lock_into_a_lease_that_has_expired,
    ]
}

// Proves: detached-lease
async fn a_slow_renewal_by_owner_id_moves_no_lock_into_a_lease_that_has_expired(
    site: Site,
) -> Outcome {
    let locks = site.locks().await?;
    let renewals = STARTS_MS.map(async |start_ms| -> Outcome {
        let name: LockName = format!("job-{start_ms}").parse()?;
        let guard = locks.acquire(&name).ttl(ttl(TTL_MS)).await?;
        let session = site.first(name.as_str())?.session;
        let proxy = Proxy::start(site.ports()[0])?;
        let far = connect(&site.url_at(&[proxy.port()], "call_limit_ms=60000")).await?;
        proxy.delay(Direction::ToClient, ROUND_TRIP)?;
        clock::sleep(Duration::from_millis(start_ms)).await;
        let renewal = far.renew(&name, guard.owner(), ttl(TTL_MS));
        let renewed = clock::within(ROUND_TRIP * 4, renewal).await;
        assert!(renewed.is_err(), "the renewal has ended before the sweep: {renewed:?}");
        assert_eq!(site.first(name.as_str())?.session, session);
        Ok(guard.release().await?)
    });
    futures_util::future::try_join_all(renewals).await.map(drop)
}
