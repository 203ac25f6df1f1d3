//! One user takes its steps, and the history gets what it relies on.

use std::{
    collections::HashMap,
    io,
    panic::resume_unwind,
    sync::{
        Barrier, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread::{self, ScopedJoinHandle},
};

use cerrojo::Instant;

use super::{
    acts::{Act, Lease, Order, Setup, Tool, half},
    draw::{Fault, Step, TICK, User},
    program::Library,
    script::Script,
    world::World,
};
use crate::{
    history::{Done, Event, Sure},
    interrupt::sleep,
    stage::OpenFault,
    torture::{
        links::Links,
        notes::{LetGo, Notes},
    },
};

/// What the users of one job know.
pub(super) struct Board {
    names: [String; 2],
    owners: Mutex<Vec<String>>,
}

impl Board {
    pub(super) fn new(name: String) -> Self {
        let second = format!("{name}+");
        Self { names: [name, second], owners: Mutex::default() }
    }

    fn owners(&self) -> MutexGuard<'_, Vec<String>> {
        self.owners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Player<'a> {
    world: &'a World<'a>,
    notes: Notes,
    board: &'a Board,
    tool: Box<dyn Tool + 'a>,
    steps: &'a AtomicUsize,
    /// The owner id that the user got last.
    own: Option<String>,
    /// The lease that the user's guard or background holder keeps.
    kept: Option<String>,
    /// When the kept lease was asked for, and how long the history was then. `None` if it was resumed.
    asked: Option<(Instant, u64)>,
    let_go: Vec<LetGo>,
    /// The owners whose release may still be under way. A renewal could overtake such a release, and would promise nothing.
    releasing: Vec<String>,
    /// By owner: until when the user relies on a lease without a guard.
    relies: HashMap<String, u64>,
}

impl World<'_> {
    /// Takes all steps of a user. At `together`, the user waits for the others before its first step.
    pub(super) fn play(
        &self,
        user: &User,
        client: &str,
        board: &Board,
        together: Option<&Barrier>,
    ) -> io::Result<()> {
        let ready = self.prepare(user, client, board);
        together.map(Barrier::wait);
        let (links, far, mut player) = ready?;
        let ended = thread::scope(|scope| {
            let mut fault = None::<ScopedJoinHandle<'_, _>>;
            for step in user.steps.iter().take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
                sleep(self.shorten(step.pause))?;
                if step.is_on_tick {
                    let tick_ns = u64::try_from(TICK.as_nanos()).unwrap_or(1);
                    sleep(
                        Instant::from_nanos(Instant::now().as_nanos().next_multiple_of(tick_ns))
                            .remaining(),
                    )?;
                }
                let is_calm = fault.as_ref().is_none_or(ScopedJoinHandle::is_finished);
                if let Some(next) = step.fault.filter(|_| is_calm && !links.ports().is_empty()) {
                    join(fault.take())?;
                    let ((go, may_go), links) = (mpsc::channel(), &links);
                    let go = move || go.send(()).map_err(io::Error::other);
                    fault = Some(scope.spawn(move || self.force(next, client, links, go)));
                    // A fault that fails says so when it is joined.
                    let _ = may_go.recv();
                }
                player.take(step)?;
            }
            player.act(Act::End, String::new(), None)?;
            player.let_go.iter().try_for_each(|lease| lease.check(&player.notes))?;
            join(fault)
        });
        // Lets the bytes in flight arrive before the links are dropped.
        sleep(links.distance())?;
        far.map_or(Ok(()), OpenFault::end).and(ended)
    }

    fn prepare<'a>(
        &'a self,
        user: &User,
        client: &'a str,
        board: &'a Board,
    ) -> io::Result<(Links, Option<OpenFault>, Player<'a>)> {
        let links = Links::new(&self.site.ports(), user.round_trips.iter().copied())?;
        let far = Some(links.distance()).filter(|distance| !distance.is_zero());
        let far = far.map(|by| {
            self.stage.fault(format!("servers up to {by:?} away"), &[client]).delaying(by)
        });
        // The second user of each job takes the gateway.
        let url = self.site.url_by_gateway(&links.ports()).filter(|_| client.ends_with('b'));
        let setup = Setup {
            client: client.to_owned(),
            url: url.unwrap_or_else(|| self.site.url(&links.ports(), false)),
            history: self.stage.history().path().to_owned(),
            is_multi_thread: user.is_multi_thread,
        };
        let (tool, steps): (Box<dyn Tool>, _) =
            match self.command.as_deref().filter(|_| user.is_script) {
                Some(command) => (Box::new(Script::new(self, command, setup)), &self.by_command),
                None => (Box::new(Library::start(self, setup)?), &self.by_library),
            };
        let notes = Notes { history: self.stage.history().clone(), client: client.to_owned() };
        let (world, (own, kept, asked, let_go, releasing, relies)) = (self, Default::default());
        let player = Player {
            world,
            notes,
            board,
            tool,
            steps,
            own,
            kept,
            asked,
            let_go,
            releasing,
            relies,
        };
        Ok((links, far, player))
    }

    fn force(
        &self,
        fault: Fault,
        client: &str,
        links: &Links,
        go: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let open = |what| self.stage.fault(what, &[client]);
        match fault {
            Fault::Stall(length) => {
                let open = open("network stalled").stalling();
                links.stall(length, go).and(open.end())
            }
            Fault::HoldPacket(round_trips, length) => {
                let open = open("packet held back");
                links.strand(round_trips, go)?;
                sleep(length)?;
                links.heal().and(open.end())
            }
            Fault::LoseReply(silence) => {
                let open = open("reply lost");
                links.lose_reply(silence, go).and(open.end())
            }
            Fault::Cut(after, ending, away) => {
                go()?;
                sleep(self.shorten(after))?;
                let open = open("connections cut");
                links.cut(ending, away).and(open.end())
            }
        }
    }
}

fn join(fault: Option<ScopedJoinHandle<'_, io::Result<()>>>) -> io::Result<()> {
    fault.map_or(Ok(()), |fault| fault.join().unwrap_or_else(|panic| resume_unwind(panic)))
}

impl Player<'_> {
    fn take(&mut self, step: &Step) -> io::Result<()> {
        let mut act = step.act.clone();
        if let Act::Run(_, work) | Act::Lead(_, work) = &mut act {
            work.length = self.world.shorten(work.length);
        }
        // A user keeps one lease at a time. That release may fail, so it comes before the choice of an owner.
        if self.kept.is_some() && matches!(act, Act::Keep(..) | Act::Resume(_)) {
            self.act(Act::LetGo, String::new(), None)?;
        }
        let owner = match &mut act {
            Act::Keep(request, _)
            | Act::Take(request)
            | Act::Run(request, _)
            | Act::Lead(request, _) => {
                request.wait = self.world.shorten(request.wait);
                Some(String::new())
            }
            Act::Renew(_) | Act::Resume(_) => {
                self.owner(step).filter(|owner| !self.releasing.contains(owner))
            }
            Act::Release | Act::Downgrade => self.owner(step),
            _ => Some(String::new()),
        };
        // A guard is not told of a release by owner id, so its own user releases through it.
        if act == Act::Release && owner == self.kept {
            act = Act::LetGo;
        }
        owner.map_or(Ok(()), |owner| self.act(act, owner, step.polls_max))
    }

    /// The owner id that this step acts on. `None`: nobody has got a lease so far.
    fn owner(&self, step: &Step) -> Option<String> {
        let owners = self.board.owners();
        let pick =
            |pick: usize| owners.iter().rev().nth(pick.checked_rem(owners.len().min(2))?).cloned();
        step.stranger.map_or_else(|| self.own.clone(), pick)
    }

    fn act(&mut self, act: Act, owner: String, polls_max: Option<u8>) -> io::Result<()> {
        self.note_let_go(&act);
        let ends = match act {
            Act::Release => Some(owner.clone()),
            Act::LetGo | Act::Drop | Act::End => self.kept.take(),
            _ => None,
        };
        if matches!(act, Act::Detach | Act::Kill) {
            self.kept = None;
        }
        self.releasing.extend(ends.clone().filter(|_| act == Act::Drop || polls_max.is_some()));
        ends.as_deref().map_or(Ok(()), |owner| self.stop_relying(owner))?;
        let keeps = matches!(act, Act::Keep(..) | Act::Resume(_));
        let offset = self.notes.offset()?;
        let asked = matches!(act, Act::Keep(..)).then(|| (Instant::now(), offset));
        let order = Order { act, names: self.board.names.clone(), owner, polls_max };
        self.steps.fetch_add(1, Ordering::Relaxed);
        let got = self.tool.act(&order)?;
        if order.act == Act::LetGo && self.notes.has_failed(offset)? {
            self.releasing.extend(ends);
        }
        let Some(Lease { owner, until_ns }) = got else { return Ok(()) };
        until_ns.map_or(Ok(()), |until_ns| self.rely(&owner, until_ns))?;
        if keeps {
            (self.kept, self.asked) = (Some(owner.clone()), asked);
        }
        if order.owner.is_empty() {
            self.board.owners().push(owner.clone());
        }
        self.own = Some(owner);
        Ok(())
    }

    fn note_let_go(&mut self, act: &Act) {
        match (act, self.kept.as_ref().zip(self.asked)) {
            // A release may not have been sent yet.
            (Act::Kill, _) => self.let_go.clear(),
            (Act::LetGo | Act::Drop | Act::End, Some((owner, asked))) => {
                let (name, owner) = (self.board.names[0].clone(), half(owner));
                self.let_go.push(LetGo { name, owner, asked, at: Instant::now() });
            }
            _ => {}
        }
    }

    /// A renewal takes nothing back that an earlier one has promised.
    fn rely(&mut self, owner: &str, until_ns: u64) -> io::Result<()> {
        let longest_ns = self.relies.entry(owner.to_owned()).or_default();
        *longest_ns = until_ns.max(*longest_ns);
        self.world.stage.history().add(&[Event::Sure(Sure {
            at_ns: Instant::now().as_nanos(),
            client: self.notes.client.clone(),
            name: self.board.names[0].clone(),
            owner: half(owner),
            until_ns: Some(*longest_ns),
        })])
    }

    fn stop_relying(&mut self, owner: &str) -> io::Result<()> {
        if self.relies.remove(owner).is_none() {
            return Ok(());
        }
        let (at_ns, client) = (Instant::now().as_nanos(), self.notes.client.clone());
        let (name, owner) = (self.board.names[0].clone(), half(owner));
        self.world.stage.history().add(&[Event::Done(Done { at_ns, client, name, owner })])
    }
}
