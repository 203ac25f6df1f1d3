//! A user that is a program: its process, which does one act after another with the library, and the torture's handle of it.

use std::{
    fs,
    future::{Future, IntoFuture, poll_fn},
    io,
    ops::ControlFlow,
    pin::pin,
    process,
    task::Poll,
    thread,
    time::Duration,
};

use cerrojo::{
    AnyGuard, AnyLocker, Break, Error, ErrorKind, Instant, LeaseState, LockName, Options, OwnerId,
    Share, clock, record::Recorder,
};
use cerrojo_testbed::Fork;
use tokio::{runtime::Builder, sync::mpsc};

use super::{
    acts::{Act, COPY_LIFE, Lease, Order, Request, Setup, Tool, Work},
    world::World,
};
use crate::{
    history::{HistoryFile, Told},
    interrupt,
    stage::{self, Child, PATIENCE, Stage},
    torture::notes::{Notes, Wish},
};

struct Program {
    setup: Setup,
    recorder: Recorder,
    notes: Notes,
    locks: Option<AnyLocker>,
    kept: Option<(AnyGuard, Wish)>,
    /// The owner ids of the guards that the program has lost. It reports them when it ends.
    lost: Vec<String>,
}

/// Obeys until it is told to end. Then `main` returns, with whatever it keeps.
pub(crate) fn run_program() -> io::Result<()> {
    let Some(setup) = stage::hear::<Setup>()? else { return Ok(()) };
    stage::abort_at_panic();
    let (heard, orders) = mpsc::unbounded_channel();
    thread::Builder::new().spawn(move || {
        while stage::hear::<Order>().ok().flatten().is_some_and(|it| heard.send(it).is_ok()) {}
    })?;
    let mut builder = match setup.is_multi_thread {
        true => Builder::new_multi_thread(),
        false => Builder::new_current_thread(),
    };
    let runtime = builder.worker_threads(1).enable_all().build()?;
    let program = Program {
        recorder: Recorder::append_to(
            &setup.history,
            format!("{}/{}", setup.client, process::id()),
        )?,
        notes: Notes {
            history: HistoryFile::append_to(&setup.history)?,
            client: setup.client.clone(),
        },
        setup,
        locks: None,
        kept: None,
        lost: Vec::new(),
    };
    runtime.block_on(program.obey(orders))
}

impl Program {
    async fn obey(mut self, mut orders: mpsc::UnboundedReceiver<Order>) -> io::Result<()> {
        // If this fails, the first act tries again, and reports the error.
        drop(self.connect().await);
        stage::say(&None::<Lease>)?;
        while let Some(order) = next(&mut orders).await {
            if let Some((guard, wish)) =
                self.kept.take_if(|(guard, _)| guard.state() == LeaseState::Lost)
            {
                self.lost.push(guard.owner().to_hex());
                self.notes.setback(&wish, Told::Lost, "its guard says so")?;
            }
            let mut wish = Wish::new(order.locks(), Share::Exclusive);
            match self.act(&order, &mut wish).await? {
                Ok(lease) => stage::say(&lease)?,
                Err(error) => {
                    // Permits cannot be downgraded.
                    if (&order.act, error.kind()) != (&Act::Downgrade, ErrorKind::Invalid) {
                        self.notes.error(&wish, &error)?;
                    }
                    stage::say(&None::<Lease>)?;
                }
            }
            if order.act == Act::End {
                stage::say(&self.lost)?;
                break;
            }
        }
        self.recorder.check()
    }

    async fn connect(&mut self) -> Result<AnyLocker, Error> {
        if let Some(locks) = &self.locks {
            return Ok(locks.clone());
        }
        let locks = self.recorder.connect(&self.setup.url, Options::default()).await?;
        Ok(self.locks.insert(locks).clone())
    }

    /// The outer error is the lab's, and the inner one the library's. `wish` becomes what that error is about.
    async fn act(
        &mut self,
        order: &Order,
        wish: &mut Wish,
    ) -> io::Result<Result<Option<Lease>, Error>> {
        match &order.act {
            Act::Fork => return self.fork().await.map(|()| Ok(None)),
            Act::Drop => self.kept = None,
            Act::LetGo | Act::Detach => return Ok(self.let_go(order, wish).await.map(|()| None)),
            Act::End | Act::Stop(_) | Act::Kill => {}
            _ => {
                let locks = match self.connect().await {
                    Ok(locks) => locks,
                    Err(error) => return Ok(Err(error)),
                };
                let name = order.name().parse().map_err(io::Error::other)?;
                let owner = order.owner.parse().unwrap_or_else(|_| OwnerId::random());
                let called = self.call(&locks, (&name, owner), &order.act, wish);
                return match give_up(order.polls_max, called).await {
                    Some(Err(Stopped::Lab(error))) => Err(error),
                    Some(Err(Stopped::Store(error))) => Ok(Err(error)),
                    Some(Ok(lease)) => Ok(Ok(lease)),
                    None => Ok(Ok(None)),
                };
            }
        }
        Ok(Ok(None))
    }

    async fn call(
        &mut self,
        locks: &AnyLocker,
        (name, owner): (&LockName, OwnerId),
        act: &Act,
        wish: &mut Wish,
    ) -> Result<Option<Lease>, Stopped> {
        if let Act::Keep(request, _) | Act::Take(request) | Act::Run(request, _) = act {
            wish.share = request.share();
        }
        let ask = |it: &Request| locks.acquire(name).ttl(it.ttl).wait(it.wait).share(it.share());
        match act {
            Act::Keep(request, computing) => {
                let lease = self.keep(ask(request).await?, wish);
                self.compute(*computing)?;
                return Ok(Some(lease));
            }
            Act::Resume(ttl) => {
                return Ok(Some(self.keep(locks.resume(name, owner, *ttl).await?, wish)));
            }
            Act::Take(request) => {
                let guard = ask(request).await?;
                let (owner, until) = (guard.owner().to_hex(), guard.valid_until());
                guard.detach().await?;
                return Ok(Some(Lease { owner, until_ns: until.map(Instant::as_nanos) }));
            }
            Act::Renew(ttl) => {
                let until_ns = Some(locks.renew(name, owner, *ttl).await?.valid_until().as_nanos());
                return Ok(Some(Lease { owner: owner.to_hex(), until_ns }));
            }
            Act::Run(it, Work { length, .. }) => {
                let set =
                    locks.acquire_all(&wish.names).ttl(it.ttl).wait(it.wait).share(it.share());
                set.with(async |_| clock::sleep(*length).await).await?;
            }
            Act::Lead(request, Work { length, .. }) => {
                let term = async |_: &AnyGuard| {
                    clock::sleep(*length).await;
                    ControlFlow::Break(())
                };
                ask(request).lead(&self.setup.client, term).await?;
            }
            Act::Release => locks.release(name, owner).await?,
            Act::Downgrade => locks.downgrade(name, owner).await?,
            Act::Break { is_now } => {
                locks.break_lock(name, if *is_now { Break::Now } else { Break::AtExpiry }).await?;
            }
            _ => {
                for holder in locks.holders(name).await? {
                    holder.ends_in.map_or(Ok(()), |it| self.notes.seen(wish, &holder.owner, it))?;
                }
            }
        }
        Ok(None)
    }

    fn keep(&mut self, guard: AnyGuard, wish: &Wish) -> Lease {
        let owner = guard.owner().to_hex();
        self.kept = Some((guard, wish.clone()));
        Lease { owner, until_ns: None }
    }

    /// Blocks this thread. On a runtime with one thread, that is a fault.
    fn compute(&self, length: Duration) -> io::Result<()> {
        let since = Instant::now();
        interrupt::sleep(length)?;
        let is_fault = !self.setup.is_multi_thread && !length.is_zero();
        if is_fault { self.notes.stood_still(since, "it computes") } else { Ok(()) }
    }

    async fn let_go(&mut self, order: &Order, wish: &mut Wish) -> Result<(), Error> {
        let Some((guard, asked)) = self.kept.take() else { return Ok(()) };
        let owner = guard.owner().to_hex();
        let ended = match order.act {
            Act::Detach => give_up(order.polls_max, guard.detach()).await,
            _ => give_up(order.polls_max, guard.release()).await,
        };
        if ended
            .as_ref()
            .is_some_and(|it| it.as_ref().is_err_and(|it| it.kind() == ErrorKind::Lost))
        {
            *wish = asked;
            self.lost.push(owner);
        }
        ended.unwrap_or(Ok(()))
    }

    /// Forks the process. The copy drops its guard, lets its runtime work for a while, and exits.
    async fn fork(&mut self) -> io::Result<()> {
        // A fork copies only one thread, so it would break a runtime with several.
        if self.setup.is_multi_thread {
            return Ok(());
        }
        let parent = process::id();
        fs::create_dir(Fork::AT)?;
        if process::id() == parent {
            return Ok(());
        }
        thread::Builder::new().spawn(|| {
            drop(interrupt::sleep(COPY_LIFE));
            process::exit(0);
        })?;
        self.kept = None;
        std::future::pending().await
    }
}

/// Polls for the next order, since a forked copy can take the event that should wake this process.
async fn next(orders: &mut mpsc::UnboundedReceiver<Order>) -> Option<Order> {
    loop {
        if let Ok(order) = clock::within(COPY_LIFE, orders.recv()).await {
            return order;
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Stopped {
    #[error(transparent)]
    Store(#[from] Error),
    #[error(transparent)]
    Lab(#[from] io::Error),
}

/// Runs a call, but drops it and returns `None` when it is woken after `polls_max` polls.
async fn give_up<F: IntoFuture>(polls_max: Option<u8>, call: F) -> Option<F::Output> {
    let (mut call, mut left) = (pin!(call.into_future()), polls_max);
    poll_fn(|context| {
        if left == Some(0) {
            return Poll::Ready(None);
        }
        left = left.map(|left| left - 1);
        call.as_mut().poll(context).map(Some)
    })
    .await
}

pub(super) struct Library<'a> {
    world: &'a World<'a>,
    setup: Setup,
    /// The running process. After an end or a kill, the next act starts a new one.
    program: Option<Child>,
    /// The owner ids that the program has had a guard for, or has tried to.
    kept: Vec<String>,
}

impl<'a> Library<'a> {
    /// Returns when the program has tried to connect, so that users can start together.
    pub(super) fn start(world: &'a World<'a>, setup: Setup) -> io::Result<Self> {
        let program = Some(spawn(world, &setup)?);
        Ok(Self { world, setup, program, kept: Vec::new() })
    }

    fn stop(&self, program: &Child, length: Duration) -> io::Result<()> {
        let open = self.world.stopped(&self.setup.client);
        program.freeze()?;
        interrupt::sleep(length)?;
        program.thaw().and(open.end())
    }

    fn kill(&mut self, mut program: Child, name: &str) -> io::Result<()> {
        let since = Instant::now();
        program.kill()?;
        self.world.after_death(program.name(), since, name, &std::mem::take(&mut self.kept))
    }
}

impl Tool for Library<'_> {
    fn act(&mut self, order: &Order) -> io::Result<Option<Lease>> {
        let mut program = match (self.program.take(), &order.act) {
            (None, Act::End | Act::Kill | Act::Stop(_)) => return Ok(None),
            (None, _) => spawn(self.world, &self.setup)?,
            (Some(program), Act::Kill) => return self.kill(program, order.name()).map(|()| None),
            (Some(program), _) => program,
        };
        if order.act == Act::Fork {
            // The copy runs the same runtime, and can take the event of an answer that its parent waits for.
            let open =
                self.world.stage.fault("a copy shares its connections", &[&self.setup.client]);
            open.lasting(COPY_LIFE * 2).end()?;
        }
        let since = Instant::now();
        let lease = match order.act {
            Act::Stop(length) => self.stop(&program, length).map(|()| None)?,
            _ => program.tell(order).and_then(|()| hear(&program))?,
        };
        match order.act {
            Act::End => {
                self.kept.clear();
                let (lost, status) = (program.hear::<Vec<String>>()?, program.end(PATIENCE)?);
                self.world.after_death(program.name(), since, order.name(), &lost)?;
                let failed = || io::Error::other(format!("{} ended with {status}", program.name()));
                return status.success().then_some(None).ok_or_else(failed);
            }
            Act::Keep(..) | Act::Resume(_) => self.kept.extend(lease.clone().map(|it| it.owner)),
            _ => {}
        }
        self.program = Some(program);
        Ok(lease)
    }
}

fn spawn(world: &World<'_>, setup: &Setup) -> io::Result<Child> {
    let mut command = Stage::this_program("program");
    world.fork.apply(command.envs(world.site.variables()));
    let mut program = world.stage.spawn(&setup.client, &mut command)?.numbered();
    program.tell(setup)?;
    hear(&program).map(|_| program)
}

/// Waits for the answer to an act. The limit is long, since an act may wait for a lock and then work.
fn hear(program: &Child) -> io::Result<Option<Lease>> {
    let what = format!("an answer of {}", program.name());
    interrupt::await_that(&what, PATIENCE * 2, || program.hear_within(interrupt::LOOK_EVERY))
}
