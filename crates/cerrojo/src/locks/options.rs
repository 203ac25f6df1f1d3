//! How a locker behaves.

use std::{sync::Arc, time::Duration};

use crate::{
    Drift, Error, ErrorKind, Identity, Result, Ttl,
    keeper::{Settings, status::Witness},
    system,
};

/// How a locker behaves; the defaults suit most programs.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Options {
    /// The part of the TTL that is not trusted, since clocks run at different rates. Default: 1 % plus 2 ms.
    pub drift: Drift,
    /// The time window in which renewals are batched, 0 to 1 s. Default: 20 ms. For short TTLs a twelfth of the TTL.
    pub tick: Duration,
    /// How other clients see this process. Default: its pid and the host name. A label has at most 256 bytes.
    pub identity: Identity,
    /// How long acquire retries a store that answers only errors, when it waits without a deadline. Default: 30 s. With
    /// a deadline it is the deadline.
    pub outage_patience: Duration,
    /// How long [`connect`](crate::connect) retries a store that cannot be reached, or has no free connection. Default:
    /// zero, so that a wrong address is noticed at once. For a program that starts together with its store.
    pub connect_patience: Duration,
    /// The TTL of a lock that the program acquires right after [`connect`](crate::connect). A store that needs a session for each TTL
    /// may open that while it connects. Default: none. Leave it so for a lease that will be detached: that needs another connection, which
    /// a ZooKeeper may refuse.
    pub first_ttl: Option<Ttl>,
    /// How many acquisitions may be pending at once; one more is [`ErrorKind::Unavailable`]. Default: 100,000.
    pub waiters_max: usize,
    /// Whether metrics carry the lock name. Default: no, since names may be many.
    pub label_lock_name: bool,
    /// Whether a guard is always ended by the task that acquired it, and no task runs two jobs on one name side by side. If so,
    /// every request that [would wait for its own task](crate#no-upgrade-no-re-entrancy) fails at once. Default: no.
    pub guards_stay_in_task: bool,
    /// Set by a recorder.
    pub(crate) witness: Option<Arc<dyn Witness>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            drift: Drift::default(),
            tick: Duration::from_millis(20),
            identity: this_process(),
            outage_patience: Duration::from_secs(30),
            connect_patience: Duration::ZERO,
            first_ttl: None,
            waiters_max: 100_000,
            label_lock_name: false,
            guards_stay_in_task: false,
            witness: None,
        }
    }
}

impl Options {
    pub(crate) fn for_keeper(&self) -> Settings {
        let Self { drift, tick, outage_patience, label_lock_name, .. } = *self;
        Settings { drift, tick, outage_patience, label_lock_name, witness: self.witness.clone() }
    }
}

/// The store keeps a holder's label, so its length has a bound.
pub(super) fn check_label(identity: &Identity) -> Result<()> {
    let (max, bytes) = (Identity::LABEL_MAX_BYTES, identity.label.as_deref().map_or(0, str::len));
    if bytes <= max {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Invalid,
        format!("a label has at most {max} bytes, this one has {bytes}"),
    ))
}

fn this_process() -> Identity {
    Identity { host: system::host_name(), pid: Some(std::process::id()), label: None }
}
