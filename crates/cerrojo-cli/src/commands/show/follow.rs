//! `cerrojo show --follow`: who leads now, and each change.

use std::{io, time::Duration};

use cerrojo::{AnyLocker, HolderInfo, Leaders, LockName, clock};

use crate::{
    exit::{Exit, Failure},
    output::Output,
    signals::Signals,
    store,
    waiting::{Waited, unless_interrupted},
};

/// Between the looks for a store that is not created yet.
const CREATION_INTERVAL: Duration = Duration::from_millis(100);
/// Between the questions to a store that fails.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(
    name: &LockName,
    every: Option<Duration>,
    url: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let mut signals = Signals::catch()?;
    let mut follower = Follower { name, every, output, has_told_of_nobody: false };
    let store = match unless_interrupted(&mut signals, follower.connect(url)).await {
        Waited::Ready(Ok(Some(store))) => store,
        Waited::Ready(ended) => return ended.map(|_| Exit::Success),
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let outcome = match unless_interrupted(&mut signals, follower.follow(&store)).await {
        Waited::Ready(ended) => ended.map(|()| Exit::Success),
        Waited::Interrupted(signal) => Ok(signal.into()),
    };
    store::close(&store, output).await;
    outcome
}

struct Follower<'a> {
    name: &'a LockName,
    every: Option<Duration>,
    output: Output,
    /// Whether the last line said that nobody leads.
    has_told_of_nobody: bool,
}

impl Follower<'_> {
    /// Waits until the first candidate has created the store. `None`: the reader of stdout is gone.
    async fn connect(&mut self, url: &str) -> Result<Option<AnyLocker>, Failure> {
        if !store::exists(url, self.output)? && !self.tell(None).await? {
            return Ok(None);
        }
        while !cerrojo::store_exists(url)? {
            clock::sleep(CREATION_INTERVAL).await;
        }
        store::connect(url).await.map(Some)
    }

    /// Ends when the reader of stdout is gone. Each outage is reported once.
    async fn follow(&mut self, store: &AnyLocker) -> Result<(), Failure> {
        let (mut leaders, mut is_out) = (self.leaders(store), false);
        loop {
            match leaders.next().await {
                Ok(leader) if self.tell(leader.as_ref()).await? => is_out = false,
                Ok(_) => return Ok(()),
                Err(error) if store::is_outage(&error) => {
                    if !std::mem::replace(&mut is_out, true) {
                        self.output.waiting_for_store(Some(self.name), &error);
                    }
                    clock::sleep(OUTAGE_PAUSE).await;
                    // A new follower tells who leads, also if that has not changed.
                    (leaders, self.has_told_of_nobody) = (self.leaders(store), false);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn leaders(&self, store: &AnyLocker) -> Leaders {
        let leaders = store.leaders(self.name);
        match self.every {
            Some(interval) => leaders.every(interval),
            None => leaders,
        }
    }

    /// False: the reader of stdout is gone.
    async fn tell(&mut self, leader: Option<&HolderInfo>) -> Result<bool, Failure> {
        if std::mem::replace(&mut self.has_told_of_nobody, leader.is_none()) && leader.is_none() {
            return Ok(true);
        }
        match self.output.leader(self.name, leader).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(Failure::output(error)),
        }
    }
}
