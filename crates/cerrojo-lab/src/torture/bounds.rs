//! The bounds that the manual gives for each store.

use crate::history::Bounds;

/// For a URL with default options. `docs/lab.md` says where each number comes from.
pub(super) fn of(url: &str) -> Bounds {
    let usual = Bounds {
        at_ns: 0,
        call_limit_ms: 2000,
        recovery_ms: 2000,
        hand_off_ms: 3000,
        late_end_ms: 1000,
        silent_waiter_ms: 7000,
        validity_percent: 99,
        sends_copies: false,
    };
    let is = |schemes: &[&str]| schemes.iter().any(|scheme| url.starts_with(scheme));
    if is(&["local:"]) {
        Bounds { call_limit_ms: 5000, silent_waiter_ms: 2500, ..usual }
    } else if is(&["postgres", "redis"]) {
        usual
    } else if is(&["redlock"]) {
        Bounds { call_limit_ms: 50, ..usual }
    } else if is(&["etcd"]) {
        Bounds { call_limit_ms: 1000, recovery_ms: 3000, ..usual }
    } else if is(&["zookeeper"]) {
        let sessions = Bounds { recovery_ms: 3000, silent_waiter_ms: 8000, ..usual };
        Bounds { late_end_ms: 2000, validity_percent: 66, ..sessions }
    } else if is(&["s3:", "gs:", "az:", "file:"]) {
        Bounds {
            call_limit_ms: 5000,
            hand_off_ms: 7000,
            late_end_ms: 12_000,
            silent_waiter_ms: 0,
            ..usual
        }
    } else {
        // A lock server may have any of these stores.
        Bounds {
            call_limit_ms: 50,
            recovery_ms: 3000,
            hand_off_ms: 7000,
            late_end_ms: 12_000,
            silent_waiter_ms: 8000,
            validity_percent: 66,
            sends_copies: true,
            ..usual
        }
    }
}

/// For the lab's own lock servers. They add the call's limit and the copies of `http://` to the bounds of their store, and nothing else.
pub(super) fn of_lock_servers() -> Bounds {
    Bounds { call_limit_ms: 4000, sends_copies: true, ..of("postgres:") }
}
