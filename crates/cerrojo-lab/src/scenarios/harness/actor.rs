//! The lab's side of a client: gives orders, tells what happened, and notices a step that came too late.

use std::{io, time::Duration};

use cerrojo::Deadline;

use super::{
    attempt::{Halt, Play, Scene, missed},
    words::{millis, seconds},
};
use crate::{
    client::{self, Access, Executor, Library, Order, Refusal, Reply, Setup, Status, node_redlock},
    interrupt,
    stage::{Child, PATIENCE},
};

/// How long a holder works before its first access. It gives the lab time to see the lease on the servers.
const WORK: Duration = Duration::from_millis(20);

/// For how long a request that does not wait is repeated, while the store gives no clear answer.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// A client that is not started yet.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    scene: &'a Scene<'a>,
    setup: Setup,
}

impl<'a> Part<'a> {
    pub(crate) fn new(scene: &'a Scene<'a>, number: usize, url: &str) -> Self {
        let setup = Setup {
            client: format!("client-{number}"),
            history: scene.stage.history().path().to_owned(),
            library: scene.case.lock.library(),
            url: url.to_owned(),
            lock: scene.lock_name.to_owned(),
            ttl_ms: millis(scene.ttl),
            storage_port: scene.stage.storage().port(),
            has_fence: scene.case.has_fence,
            executor: Executor::Threads,
        };
        Self { scene, setup }
    }

    pub(crate) fn ttl(mut self, ttl: Duration) -> Self {
        self.setup.ttl_ms = millis(ttl);
        self
    }

    pub(crate) fn executor(mut self, executor: Executor) -> Self {
        self.setup.executor = executor;
        self
    }

    pub(crate) fn storage_port(mut self, port: u16) -> Self {
        self.setup.storage_port = port;
        self
    }

    /// Returns once the client has reached its store.
    pub(crate) fn enter(self) -> Play<Actor<'a>> {
        let Self { scene, setup } = self;
        let mut child = match setup.library {
            Library::NodeRedlock => scene.stage.spawn(&setup.client, &mut node_redlock::command()),
            _ => scene.stage.again(&setup.client, client::ROLE),
        }?;
        child.tell(&setup)?;
        child.hear::<Reply>()?;
        Ok(Actor { scene, child, token: None, expired_for: None })
    }
}

/// A running client. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Actor<'a> {
    scene: &'a Scene<'a>,
    pub(crate) child: Child,
    /// The token of the client's last grant.
    pub(crate) token: Option<u64>,
    /// Set if its last grant had expired when the library handed it over.
    pub(crate) expired_for: Option<Duration>,
}

impl<'a> Actor<'a> {
    /// A client with the case's settings.
    pub(crate) fn enter(scene: &'a Scene<'a>, number: usize, url: &str) -> Play<Self> {
        Part::new(scene, number, url).enter()
    }

    pub(crate) fn name(&self) -> &str {
        self.child.name()
    }

    /// Gives an order without waiting for the reply.
    pub(crate) fn tell(&mut self, order: Order) -> io::Result<()> {
        self.child.tell(&order)
    }

    pub(crate) fn ask(&mut self, order: Order) -> io::Result<Reply> {
        self.tell(order)?;
        self.hear()
    }

    /// Waits for the lock.
    pub(crate) fn acquire(&mut self) -> Play {
        self.tell(Order::Acquire)?;
        match self.hear_grant()? {
            None => Ok(()),
            Some(_) => missed(format!("{} stopped waiting for the lock", self.name())),
        }
    }

    /// Asks for the lock without waiting, and returns the refusal. `None`: granted.
    fn try_acquire(&mut self) -> Play<Option<Refusal>> {
        let end = Deadline::after(RETRY_FOR);
        loop {
            self.tell(Order::TryAcquire)?;
            match self.hear_grant() {
                Err(Halt::Missed(_)) if !end.has_passed() => interrupt::sleep(WORK)?,
                answer => return answer,
            }
        }
    }

    /// Waits for the answer to an acquire that was ordered before, and returns the refusal. `None`: granted.
    pub(crate) fn hear_grant(&mut self) -> Play<Option<Refusal>> {
        match self.hear()? {
            Reply::Granted { token, expired_ms } => {
                (self.token, self.expired_for) = (token, expired_ms.map(Duration::from_millis));
                self.step(&self.granted())?;
                interrupt::sleep(WORK)?;
                Ok(None)
            }
            Reply::Refused { refusal } => {
                Ok(self.step(refused(refusal)).map(|()| Some(refusal))?)
            }
            Reply::Failed { why } => missed(format!("{} got no clear answer: {why}", self.name())),
            other => Err(self.confused(&other).into()),
        }
    }

    pub(crate) fn read(&mut self) -> Play {
        self.tell(Order::Read)?;
        let text = match self.hear_access()?.0 {
            Access::Admitted(value) => format!("reads {value}"),
            Access::Stale => "reads, but the fence refuses its token".to_owned(),
            Access::Unanswered | Access::NotSent => "gets no answer to its read".to_owned(),
        };
        Ok(self.step(&text)?)
    }

    pub(crate) fn write(&mut self) -> Play {
        self.tell(Order::Write { limit_ms: millis(PATIENCE) })?;
        self.hear_write().map(drop)
    }

    /// Waits for the answer to a write that was ordered before. Returns whether the client is still sure of its lock.
    pub(crate) fn hear_write(&mut self) -> Play<bool> {
        let (access, is_sure) = self.hear_access()?;
        self.step(&match access {
            Access::Admitted(value) => format!("writes {value}"),
            Access::Stale => "writes, but the fence refuses its token".to_owned(),
            Access::Unanswered | Access::NotSent => "gets no answer to its write".to_owned(),
        })?;
        Ok(is_sure)
    }

    /// Orders a write that pauses after the client's last check. [`Order::Proceed`] lets it go on.
    pub(crate) fn check_and_stop(&mut self) -> Play {
        match self.ask(Order::WriteAfterPause)? {
            Reply::Checked => Ok(()),
            _ => self.lost_early(),
        }
    }

    pub(crate) fn release(&mut self) -> io::Result<()> {
        self.ask(Order::Release).map(drop)
    }

    /// Reads, writes and releases.
    pub(crate) fn add_one(&mut self) -> Play {
        self.read()?;
        self.write()?;
        Ok(self.release()?)
    }

    pub(crate) fn status(&mut self) -> io::Result<Status> {
        match self.ask(Order::Look)? {
            Reply::Seen(status) => Ok(status),
            other => Err(self.confused(&other)),
        }
    }

    /// Ends the attempt as mistimed unless the client is still sure of its lock.
    pub(crate) fn require_lock(&mut self) -> Play {
        if self.status()?.is_sure { Ok(()) } else { self.lost_early() }
    }

    /// Records a step of this client.
    pub(crate) fn step(&self, does: &str) -> io::Result<()> {
        self.scene.step(format!("{} {does}.", self.name()))
    }

    fn granted(&self) -> String {
        match (self.token, self.expired_for.map(seconds)) {
            (_, Some(length)) => format!("is handed a lock that expired {length} ago"),
            (Some(token), None) => format!("gets the lock, with token {token}"),
            (None, None) => "gets the lock".to_owned(),
        }
    }

    fn hear_access(&self) -> Play<(Access, bool)> {
        match self.hear()? {
            Reply::Accessed { access: Access::NotSent, .. } => self.lost_early(),
            Reply::Accessed { access, is_sure } => Ok((access, is_sure)),
            other => Err(self.confused(&other).into()),
        }
    }

    fn hear(&self) -> io::Result<Reply> {
        let next = || self.child.hear_within(interrupt::LOOK_EVERY);
        interrupt::await_that(&format!("an answer of {}", self.name()), self.scene.patience(), next)
    }

    fn lost_early<T>(&self) -> Play<T> {
        missed(format!("{} lost its lock too early", self.name()))
    }

    fn confused(&self, reply: &Reply) -> io::Error {
        io::Error::other(format!("{} gave an unexpected reply: {reply:?}", self.name()))
    }
}

fn refused(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Taken => "asks for the lock, and is refused",
        Refusal::Expired => "gets no lock: its lease has already ended",
        Refusal::Grace => "asks for the lock, but the restarted node has no vote yet",
        Refusal::Split => "asks for the lock, and gets no majority",
    }
}

/// `holder` has the lock and has read the counter. If `rival` is granted the lock too, both add one to that value.
///
/// Otherwise it returns the refusal, and [`hand_over`] follows.
pub(crate) fn challenge(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play<Option<Refusal>> {
    let refusal = rival.try_acquire()?;
    holder.require_lock()?;
    if refusal.is_none() {
        rival.read()?;
        rival.write()?;
        holder.step("is still sure that it holds the lock")?;
        holder.write()?;
        rival.release()?;
        holder.release()?;
    }
    Ok(refusal)
}

/// The holder finishes its work, and then the rival gets the lock and adds one.
pub(crate) fn hand_over(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play {
    holder.write()?;
    holder.step("releases the lock")?;
    holder.release()?;
    rival.acquire()?;
    rival.add_one()
}

/// Runs [`challenge`], and after a refusal [`hand_over`]. Returns whether the rival was refused.
pub(crate) fn contest(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play<bool> {
    match challenge(holder, rival)? {
        Some(_) => hand_over(holder, rival).map(|()| true),
        None => Ok(false),
    }
}
