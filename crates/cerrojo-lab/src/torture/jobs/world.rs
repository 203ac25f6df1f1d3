//! What all users of a run share.

use std::{
    io,
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicUsize},
    time::Duration,
};

use cerrojo::{Deadline, Instant};
use cerrojo_testbed::Fork;

use super::acts::half;
use crate::{
    history::{Answer, Ask, Event, Op},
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

    /// The embedded store frees the leases of a dead holder, as its page says. This records that as a release by the store.
    pub(super) fn after_death(
        &self,
        holder: &str,
        since: Instant,
        name: &str,
        owners: &[String],
    ) -> io::Result<()> {
        let client = format!("the store, for {}", holder.replace('/', " "));
        let release = |(id, owner): (u64, &String)| {
            let (client, name, owner) = (client.clone(), name.to_owned(), Some(half(owner)));
            let at_ns = Instant::now().as_nanos();
            let answer = Answer { at_ns, client: client.clone(), id, ..Answer::default() };
            let (at_ns, op) = (since.as_nanos(), Op::Release);
            [
                Event::Ask(Ask { at_ns, client, id, op, name, owner, ..Ask::default() }),
                Event::Answer(answer),
            ]
        };
        let owners = owners.iter().filter(|_| self.site.is_embedded());
        self.stage.history().add(&Vec::from_iter((1..).zip(owners).flat_map(release)))
    }

    /// Shortens a wait, so that the run ends soon after its planned end.
    pub(super) fn shorten(&self, length: Duration) -> Duration {
        let left = Duration::from_secs(self.end.instant().remaining().as_secs());
        length.min(left.max(LAST_WAIT))
    }
}
