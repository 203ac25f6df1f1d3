//! Wall clocks of clients, which nobody looks at.

use cerrojo::{ErrorKind, clock};
use cerrojo_testbed::ClockSkew;

use super::{site::Site, store::Store};
use crate::{
    checks::kind,
    child::opened_under,
    test::Outcome,
    time::{millis, ttl},
    waiter::NAME,
    waiter_process::{Child, ROLE},
};

/// More than any lease.
const JUMP_NANOS: i64 = 3_600_000_000_000;
const TTL_MS: u64 = 3_000;

// Proves: loss-on-time
pub async fn a_holder_whose_wall_clock_jumps_holds_on<S: Store>(site: Site<S>) -> Outcome {
    let skew = ClockSkew::new()?;
    let mut child = Child(opened_under(&skew, &[ROLE, &site.url("")])?);
    child.wait_for_lock(TTL_MS)?;
    let token = child.granted()?.token;
    let locks = site.locks().await?;
    for ahead in [JUMP_NANOS, -JUMP_NANOS, 0] {
        skew.set_nanos(ahead)?;
        clock::sleep(millis(TTL_MS)).await;
        assert_eq!(kind(locks.try_acquire(NAME).await), Some(ErrorKind::Contended));
    }
    child.release()?;
    let guard = locks.acquire(NAME).ttl(ttl(TTL_MS)).await?;
    assert!(guard.token().get() > token);
    Ok(guard.release().await?)
}
