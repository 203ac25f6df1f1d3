//! A client's process: it follows the orders on its input, and records each access in its part of the history.

use std::{
    io::{self, Write},
    path::Path,
    process::ExitCode,
    rc::Rc,
    sync::mpsc,
    time::Duration,
};

use cerrojo::{
    Break, Deadline, FencedGuard, FencedLocker, Instant, LockName, Share, backend::memory::Memory,
    clock,
};
use cerrojo_judge::history::{Answer, Ask, Event, HistoryFile, Op, Outcome, Value};
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus, seq::IndexedRandom};
use rustix::process::{Signal, getpid, kill_process};

use crate::{
    harness::{Client, Failure, Harness, Rejection},
    protocol::*,
};

const LOCK: &str = "value";
/// The pause after an unknown outcome, so that a storage that restarts is not flooded.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a client tries to get the lock when it is told to.
const TAKE_LIMIT: Duration = Duration::from_secs(60);
/// How many of its earlier guards a client of the crowd keeps.
const GUARDS_MAX: usize = 3;

struct Worker<'a, H: Harness> {
    harness: &'a H,
    address: &'a str,
    lock_url: &'a str,
    journal: Journal,
    locks: Option<FencedLocker>,
    elsewhere: FencedLocker,
    client: Option<H::Client>,
    /// The newest is the last.
    guards: Vec<Rc<FencedGuard>>,
}

/// Does the work of a process that the suite started for this harness; `None` in any other process.
///
/// Call it first in `main`, once for each harness.
pub fn child_main<H: Harness>(harness: &H) -> Option<ExitCode> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, child, name, address, lock_url, history] = arguments.as_slice() else { return None };
    (child == CHILD && *name == harness.name()).then(|| {
        if let Err(why) = work(harness, address, lock_url, history.as_ref()) {
            say(&format!("the client has failed: {why}"));
        }
        ExitCode::FAILURE
    })
}

fn work<H: Harness>(
    harness: &H,
    address: &str,
    lock_url: &str,
    history: &Path,
) -> Result<(), Failure> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (journal, guards) = (Journal::open(history)?, Vec::new());
    let mut worker = Worker {
        harness,
        address,
        lock_url,
        journal,
        locks: None,
        elsewhere: FencedLocker::new(Memory::new()),
        client: None,
        guards,
    };
    for order in orders() {
        say(&told(&runtime.block_on(worker.obey(&order))));
    }
    Ok(())
}

/// The process ends with its input, whatever it is doing.
fn orders() -> mpsc::Receiver<String> {
    let (sender, orders) = mpsc::channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).for_each(|line| drop(sender.send(line)));
        std::process::exit(0);
    });
    orders
}

impl<H: Harness> Worker<'_, H> {
    async fn obey(&mut self, order: &str) -> Result<(), Rejection> {
        let newest = self.guards.last().cloned().ok_or("there is no guard");
        match order {
            TAKE_OVER => self.insist(Share::Exclusive, Some(Break::Now)).await,
            TAKE_SHARED => self.insist(Share::Shared, Some(Break::Now)).await,
            JOIN_READERS => self.insist(Share::Shared, None).await,
            TAKE_ELSEWHERE => Ok(self.take_elsewhere().await?),
            READ => self.read(&*newest?).await.map(drop),
            WRITE => self.write(&*newest?, None, || ()).await,
            WRITE_LATE => {
                let older =
                    self.guards.iter().nth_back(1).cloned().ok_or("there is no older guard")?;
                self.write(&older, None, || ()).await
            }
            WRITE_FROZEN => self.write(&*newest?, None, freeze).await,
            _ => self.crowd(order.strip_prefix(CROWD).ok_or("no such order")?.parse()?).await,
        }
    }

    async fn insist(&mut self, share: Share, breaks: Option<Break>) -> Result<(), Rejection> {
        let deadline = Deadline::after(TAKE_LIMIT);
        loop {
            match self.take(share, breaks).await {
                Err(_) if !deadline.has_passed() => clock::sleep(PAUSE).await,
                taken => return Ok(taken?),
            }
        }
    }

    async fn take(&mut self, share: Share, breaks: Option<Break>) -> Result<(), Failure> {
        let locks = match &self.locks {
            Some(locks) => locks,
            None => self.locks.insert(FencedLocker::connect(self.lock_url).await?),
        };
        if let Some(when) = breaks {
            locks.break_lock(&LOCK.parse::<LockName>()?, when).await?;
        }
        self.guards.push(locks.try_acquire(LOCK).share(share).await?.into());
        Ok(())
    }

    async fn take_elsewhere(&mut self) -> Result<(), Failure> {
        self.elsewhere.break_lock(&LOCK.parse::<LockName>()?, Break::Now).await?;
        self.guards.push(self.elsewhere.try_acquire(LOCK).await?.into());
        Ok(())
    }

    async fn crowd(&mut self, seed: u64) -> Result<(), Rejection> {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        loop {
            let takes_over = self.guards.is_empty() || random.random_ratio(1, 8);
            let is_fresh =
                takes_over && self.take(Share::Exclusive, Some(Break::Now)).await.is_ok();
            self.guards.drain(..self.guards.len().saturating_sub(GUARDS_MAX));
            let guard = if is_fresh { self.guards.last() } else { self.guards.choose(&mut random) };
            let updated = match guard.cloned() {
                Some(guard) => self.update(&guard, random.random_range(1..4)).await,
                None => Err("there is no guard".into()),
            };
            let longest =
                if matches!(updated, Err(Rejection::Unknown(_))) { 4 * PAUSE } else { PAUSE };
            clock::sleep(longest.mul_f64(random.random())).await;
        }
    }

    /// Reads and writes up to `times` times. After a refused read it writes all the same, as a late write would.
    async fn update(&mut self, guard: &Rc<FencedGuard>, times: u32) -> Result<(), Rejection> {
        for _ in 0..times {
            let seen = match self.read(guard).await {
                Err(Rejection::Refused) => None,
                seen => Some(seen?),
            };
            let written = self.write(guard, seen, || ()).await;
            say(&told(&written));
            if matches!(written, Err(Rejection::Unknown(_))) {
                // That write may land between a later read and write of the same grant. No fence orders these.
                self.guards.retain(|kept| !Rc::ptr_eq(kept, guard));
            }
            written?;
        }
        Ok(())
    }

    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let mut client = self.client().await?;
        self.journal.ask_read(guard)?;
        let read = client.read(guard).await;
        self.note(client, read.as_ref().map(|value| Some(value.as_str())))?;
        read
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        seen: Option<String>,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let mut client = self.client().await?;
        let value = self.journal.ask_write(guard, seen)?;
        let written = client.write(guard, value, checked).await;
        self.note(client, written.as_ref().map(|()| None))?;
        written
    }

    async fn client(&mut self) -> Result<H::Client, Failure> {
        match self.client.take() {
            Some(client) => Ok(client),
            None => self.harness.open(self.address).await,
        }
    }

    fn note(
        &mut self,
        client: H::Client,
        result: Result<Option<&str>, &Rejection>,
    ) -> io::Result<()> {
        self.client = (!matches!(result, Err(Rejection::Unknown(_)))).then_some(client);
        self.journal.answer(result)
    }
}

fn told(result: &Result<(), Rejection>) -> String {
    match result {
        Ok(()) => OK.to_owned(),
        Err(Rejection::Refused) => REFUSED.to_owned(),
        Err(Rejection::Unknown(why)) => format!("{UNKNOWN}{why:?}").replace('\n', " "),
    }
}

/// Stops all threads of this process, until it gets CONT.
fn freeze() {
    say(CHECKED);
    if let Err(error) = kill_process(getpid(), Signal::STOP) {
        say(&format!("the client cannot stop itself: {error}"));
    }
}

fn say(line: &str) {
    // Without a reader, the input has ended too.
    drop(io::stdout().write_all(format!("{line}\n").as_bytes()));
}

/// One client's part of the history.
struct Journal {
    file: HistoryFile,
    client: String,
    calls: u64,
}

impl Journal {
    /// The client has the name of its file.
    fn open(path: &Path) -> io::Result<Self> {
        let client = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { file: HistoryFile::append_to(path)?, client, calls: 0 })
    }

    fn ask_read(&mut self, guard: &FencedGuard) -> io::Result<()> {
        let ask = self.next(Op::Read, guard);
        self.file.add(&[Event::Ask(ask)])
    }

    /// Returns the value to write, which no other write has.
    fn ask_write(&mut self, guard: &FencedGuard, seen: Option<String>) -> io::Result<String> {
        let ask = self.next(Op::Write, guard);
        let value = format!("{}-{}", self.client, self.calls);
        let ask = Ask { value: Some(Value(value.clone())), replaces: seen.map(Value), ..ask };
        self.file.add(&[Event::Ask(ask)]).map(|()| value)
    }

    /// Records the answer to the last call. `Ok` has what was read.
    fn answer(&self, result: Result<Option<&str>, &Rejection>) -> io::Result<()> {
        let (outcome, value, why) = match result {
            Ok(value) => (Outcome::Ok, value.map(|value| Value(value.to_owned())), None),
            Err(Rejection::Refused) => (Outcome::Refused, None, None),
            Err(Rejection::Unknown(why)) => (Outcome::Unknown, None, Some(why.to_string())),
        };
        let (at_ns, client, id) = (Instant::now().as_nanos(), self.client.clone(), self.calls);
        let answer = Answer { at_ns, client, id, outcome, value, why, ..Answer::default() };
        self.file.add(&[Event::Answer(answer)])
    }

    fn next(&mut self, op: Op, guard: &FencedGuard) -> Ask {
        self.calls += 1;
        Ask {
            at_ns: Instant::now().as_nanos(),
            client: self.client.clone(),
            id: self.calls,
            op,
            name: "value".to_owned(),
            share: Some(guard.share()).filter(|share| op == Op::Read && *share == Share::Shared),
            token: Some(guard.token().get()),
            ..Ask::default()
        }
    }
}
