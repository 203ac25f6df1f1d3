//! The paths of the store's nodes, and the options for creating them.

use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicU64, Ordering},
};

use zookeeper_client::{Acl, Acls, CreateMode, CreateOptions};

use super::{
    config::{Config, Format},
    error::{CallError, ZkError},
    lock_nodes::LockNodes,
};
use crate::{Error, LockName, net::error::StoreError, sessions::encode_name};

/// The node with the store id. No encoded lock name contains `!`.
const STORE: &str = "!store";

/// The state that all sessions of a store share.
#[derive(Debug)]
pub(super) struct Tree {
    /// The servers as messages name them.
    endpoint: String,
    pub(super) root: String,
    pub(super) format: Format,
    pub(super) has_ready_waiters: bool,
    pub(super) lock_nodes: LockNodes,
    acl: Vec<Acl>,
    /// The greatest number of a transaction that was seen.
    highest: AtomicU64,
}

impl Tree {
    pub(super) fn new(config: &Config) -> Result<Self, ZkError> {
        let (endpoint, root) = (config.servers.clone(), config.root.clone());
        let acl = config.acl().map_err(CallError::Config)?;
        let (format, has_ready_waiters) = (config.format, config.has_ready_waiters);
        let (lock_nodes, highest) = (LockNodes::new(format), AtomicU64::new(0));
        Ok(Self { endpoint, root, format, has_ready_waiters, lock_nodes, acl, highest })
    }

    pub(super) fn error(&self, error: ZkError) -> Error {
        error.at(&self.endpoint)
    }

    /// The node that the entries for this name are in.
    pub(super) fn lock(&self, name: &LockName) -> String {
        format!("{}/{}", self.root, encode_name(name))
    }

    /// The node that says which store this is.
    pub(super) fn store(&self) -> String {
        format!("{}/{STORE}", self.root)
    }

    /// The node that the records of jobs are in.
    pub(super) fn jobs(&self) -> String {
        format!("{}/!jobs", self.root)
    }

    pub(super) fn job(&self, name: &LockName) -> String {
        format!("{}/{}", self.jobs(), encode_name(name))
    }

    pub(super) fn highest(&self) -> u64 {
        self.highest.load(Ordering::Acquire)
    }

    /// Checks that a transaction id is above all ids from before its request. If not, the servers' data were restored.
    pub(super) fn check_rise(&self, before: u64, number: NonZeroU64) -> Result<(), ZkError> {
        self.highest.fetch_max(number.get(), Ordering::AcqRel);
        (number.get() > before)
            .then_some(())
            .ok_or_else(|| ZkError::AnotherStore(self.root.clone()))
    }

    /// The options for a new node with this mode.
    pub(super) fn options(&self, mode: CreateMode) -> CreateOptions<'_> {
        mode.with_acls(Acls::new(&self.acl))
    }
}
