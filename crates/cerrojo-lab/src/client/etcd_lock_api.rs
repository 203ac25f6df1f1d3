//! etcd's own lock, `v3lockpb.Lock`. This client trusts the answer of `Lock`, and never asks about its lease.

use std::io;

use cerrojo::Wait;
use serde_json::{Value, json};

use super::{
    gateway,
    journal::Journal,
    lock::Lock,
    messages::{Refusal, Reply, Setup, Status},
};
use crate::history::{Op, Outcome};

pub(super) struct EtcdLockApi {
    journal: Journal,
    setup: Setup,
    /// What the last `Lock` returned.
    key: Value,
}

impl EtcdLockApi {
    pub(super) fn new(setup: &Setup) -> io::Result<Self> {
        Ok(Self { journal: Journal::new(setup)?, setup: setup.clone(), key: Value::Null })
    }
}

impl Lock for EtcdLockApi {
    /// The API can only wait.
    fn acquire(&mut self, _: Wait) -> io::Result<Reply> {
        self.journal.acquire(|| match lock(&self.setup) {
            Ok(key) => {
                self.key = key;
                Ok(Reply::Granted { token: None, expired_ms: None })
            }
            Err(error) if error.to_string().contains("session is expired") => {
                Ok(Reply::Refused { refusal: Refusal::Expired })
            }
            Err(error) => Err(error),
        })
    }

    fn status(&self) -> Status {
        self.journal.status()
    }

    /// `Unlock` succeeds also for a key that is gone, so it counts as a clean-up.
    fn release(&mut self) -> io::Result<()> {
        let unlock = || gateway::call(&self.setup.url, "lock/unlock", &json!({ "key": self.key }));
        self.journal.release(Op::Abandon, || unlock().map(|_| Outcome::Ok))
    }
}

fn lock(setup: &Setup) -> io::Result<Value> {
    let ttl = json!({ "TTL": setup.ttl_ms.div_ceil(1000) });
    let lease = gateway::call(&setup.url, "lease/grant", &ttl)?;
    let name = gateway::encode(setup.lock.as_bytes());
    let request = json!({ "name": name, "lease": lease.get("ID") });
    let answer = gateway::call(&setup.url, "lock/lock", &request)?;
    answer.get("key").cloned().ok_or_else(|| io::Error::other(format!("no key in {answer}")))
}
