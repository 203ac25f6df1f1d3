//! The process of a user that is a program. It does one act after another with the library.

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

use super::acts::{Act, COPY_LIFE, Lease, Order, Request, Setup, Work};
use crate::{
    history::{HistoryFile, Told},
    interrupt, stage,
    torture::notes::{Notes, Wish},
};

struct Program {
    setup: Setup,
    recorder: Recorder,
    notes: Notes,
    locks: Option<AnyLocker>,
    kept: Option<(AnyGuard, Wish)>,
    /// The owner ids of the guards that it has lost. It says them last.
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

    /// The copy drops its guard, lets its runtime work for a while, and exits.
    async fn fork(&mut self) -> io::Result<()> {
        // Only a runtime with one thread is whole in a copy.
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

/// Looks again and again, since a forked copy can take the event that should wake this process.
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

/// `None`: the call was dropped when it was woken after so many polls.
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
