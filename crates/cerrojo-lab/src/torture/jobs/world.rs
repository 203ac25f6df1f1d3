//! What all users of a run share.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicUsize},
    time::Duration,
};

use cerrojo::Deadline;
use cerrojo_testbed::Fork;

use crate::{
    stage::{OpenFault, Stage},
    torture::site::Site,
};

/// After the planned end of the run, nothing takes longer than this.
const LAST_WAIT: Duration = Duration::from_secs(3);

pub(super) struct World<'a> {
    pub(super) stage: &'a Stage,
    pub(super) site: &'a Site,
    /// The program `cerrojo`. Without it, all users are programs.
    pub(super) command: Option<PathBuf>,
    pub(super) fork: Fork,
    pub(super) end: Deadline,
    pub(super) is_over: &'a AtomicBool,
    pub(super) by_library: AtomicUsize,
    pub(super) by_command: AtomicUsize,
}

impl World<'_> {
    /// The fault of a process that is about to be stopped. Inside a transaction of the embedded store, it would stop all others.
    pub(super) fn stopped(&self, client: &str) -> OpenFault {
        let on = Vec::from_iter((!self.site.is_embedded()).then_some(client));
        self.stage.fault(format!("{client} stopped"), &on).stalling()
    }

    /// So that the run ends soon after its planned end.
    pub(super) fn shorten(&self, length: Duration) -> Duration {
        let left = Duration::from_secs(self.end.instant().remaining().as_secs());
        length.min(left.max(LAST_WAIT))
    }
}
