//! A scenario's client: a process of its own that carries out the lab's orders, one at a time.

mod messages;
pub(crate) mod node_redlock;
mod ours;
mod third_party;

use std::{io, time::Duration};

use cerrojo::Wait;
use rustix::process::{Signal, set_parent_process_death_signal};

use crate::{
    stage::{PATIENCE, hear, say},
    storage::{Counter, Link},
};
use messages::Lock;
pub(crate) use messages::{Access, Executor, Library, Order, Refusal, Reply, Setup, Status};
use ours::Ours;
use third_party::{Advisory, EtcdLockApi};

/// The hidden command that calls [`obey`].
pub(crate) const ROLE: &str = "scenario-client";

/// Carries out the lab's orders until the lab ends.
pub(crate) fn obey() -> io::Result<()> {
    // A client that is stopped or waits for a lock would not see the end of its input.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let Some(setup) = hear::<Setup>()? else { return Ok(()) };
    let mut client = Client { lock: connect(&setup)?, setup, read: 0 };
    say(&Reply::Done)?;
    while let Some(order) = hear()? {
        say(&client.obey(order)?)?;
    }
    Ok(())
}

fn connect(setup: &Setup) -> io::Result<Box<dyn Lock>> {
    Ok(match setup.library {
        Library::Cerrojo => Box::new(Ours::connect(setup)?),
        Library::EtcdLockApi => Box::new(EtcdLockApi::new(setup)?),
        Library::PgAdvisory => Box::new(Advisory::connect(setup)?),
        Library::NodeRedlock => return Err(io::Error::other("node-redlock needs Node.js")),
    })
}

struct Client {
    lock: Box<dyn Lock>,
    setup: Setup,
    /// The counter's value at the last read.
    read: u64,
}

impl Client {
    fn obey(&mut self, order: Order) -> io::Result<Reply> {
        let read = self.read;
        match order {
            Order::Acquire => self.lock.acquire(Wait::Forever),
            Order::TryAcquire => self.lock.acquire(Wait::No),
            Order::Read => Ok(self.access(PATIENCE, Link::read)),
            Order::Write { limit_ms } => {
                let limit = Duration::from_millis(limit_ms);
                Ok(self.access(limit, |link, counter| link.write_next(counter, read)))
            }
            Order::WriteAfterPause => Ok(self.access(PATIENCE, |link, counter| {
                pause()?;
                link.write_next(counter, read)
            })),
            Order::Proceed => Err(io::Error::other("there is no pause to end")),
            Order::Look => Ok(Reply::Seen(self.lock.status())),
            Order::Release => self.lock.release().map(|()| Reply::Done),
            Order::RunCycles => self.lock.run_cycles().map(|()| Reply::Done),
            Order::Rest => self.lock.rest().map(|()| Reply::Done),
        }
    }

    fn access(
        &mut self,
        limit: Duration,
        send: impl Fn(&mut Link, &Counter) -> io::Result<Option<u64>>,
    ) -> Reply {
        let mut link = Link::new(&self.setup.client, self.setup.storage_port, limit);
        let (counter, mut access) = (self.setup.counter(self.lock.token()), Access::NotSent);
        self.lock.run(&mut || {
            access = match send(&mut link, &counter) {
                Ok(Some(value)) => Access::Admitted(value),
                Ok(None) => Access::Stale,
                Err(_) => Access::Unanswered,
            };
        });
        if let Access::Admitted(value) = access {
            self.read = value;
        }
        Reply::Accessed { access, is_sure: self.lock.status().is_sure }
    }
}

/// Blocks until the lab's next order. It never yields, so no check of the guard can come between the pause and the write.
fn pause() -> io::Result<()> {
    say(&Reply::Checked)?;
    hear::<Order>()?.map(drop).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
