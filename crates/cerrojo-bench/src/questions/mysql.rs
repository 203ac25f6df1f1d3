//! What a lock costs in MySQL or MariaDB: round trips, connections, the statements of idle waiters, and the time of a hand-off.
//!
//! Cerrojo stands beside `GET_LOCK` and a row in the style of ShedLock. Each measurement has a new server, and all its clients are in
//! this process. They share nothing but the runtime.

use std::{ops::Range, time::Duration};

use cerrojo::{Deadline, Instant, OwnerId, clock};
use cerrojo_bench::peer::Peer;
use mysql_async::{Conn, prelude::Queryable};
use tokio::task::JoinSet;

use super::{idle_waiters, round_trips::Counted};
use crate::{
    Result,
    args::Args,
    fleet_worker::{Locks, mysql::connect},
    harness::{Measurement, Question, length},
    stats::Spread,
    store::{self, Store},
    table::{LOCKS, Lock},
};

const TTL_MS: u64 = 30_000;
/// A measurement that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(300);

fn contestants() -> impl Iterator<Item = &'static Lock> {
    LOCKS.iter().filter(|lock| lock.store == Store::MySql && lock.peer != Peer::Passing)
}

/// Adds a contestant whose measurement gets the URL of a new server.
fn add(
    question: &mut Question,
    (setting, name): (&str, &str),
    measure: impl AsyncFn(&str) -> Result<Measurement> + 'static,
) {
    let folder = question.folder.path().to_owned();
    question.add_in(setting, name, Vec::new(), move || {
        let server = Store::MySql.start(&folder)?;
        run(measure(&server.url()))
    });
}

fn run(measure: impl Future<Output = Result<Measurement>>) -> Result<Measurement> {
    store::two_workers()?.block_on(async { clock::within(TIMEOUT, measure).await })?
}

async fn cycle(locks: &Locks, name: &str) -> Result<()> {
    locks.release(name, locks.acquire(name, TTL_MS).await?).await
}

/// One of the server's counters. It includes the connection and the statement that ask for it.
async fn status(observer: &mut Conn, name: &str) -> Result<f64> {
    let row = observer.query_first(format!("SHOW GLOBAL STATUS LIKE '{name}'")).await?;
    let (_, count): (String, String) = row.ok_or_else(|| format!("the server has no {name}"))?;
    Ok(count.parse()?)
}

/// Who has had a lock before the acquire that is counted.
#[derive(Clone, Copy)]
enum User {
    Same,
    Other,
}

const HISTORIES: [(&str, &[User]); 4] = [
    ("a new name", &[]),
    ("another client's row", &[User::Other]),
    ("its own row", &[User::Same]),
    ("its own row, used by another since", &[User::Same, User::Other]),
];
/// A process that stalls can only raise a count.
const ATTEMPTS: usize = 3;

pub(super) fn round_trips(args: &Args) -> Result<Question> {
    let asks = "the round trips of a connected client for a free lock, each the least of several counts. The release is the dearest \
        of the four cases";
    let mut question = Question::new(args, "mysql-round-trips", asks)?;
    for lock in contestants() {
        let folder = question.folder.path().to_owned();
        question.add(lock.name, move || {
            run(count_round_trips(&Counted::start(Store::MySql, "", &folder)?, lock.peer))
        });
    }
    Ok(question)
}

async fn count_round_trips(server: &Counted, peer: Peer) -> Result<Measurement> {
    let url = server.url();
    let (same, other) =
        (Locks::in_mysql(peer, &url, 1).await?, Locks::in_mysql(peer, &url, 1).await?);
    let (mut measurement, mut dearest_release) = (Measurement::default(), 0);
    for (figure, users) in HISTORIES {
        let (mut acquire, mut release) = (u32::MAX, u32::MAX);
        for _ in 0..ATTEMPTS {
            let name = OwnerId::random().to_hex();
            for user in users {
                cycle(if matches!(user, User::Same) { &same } else { &other }, &name).await?;
            }
            let (count, held) = server.count(same.acquire(&name, TTL_MS)).await?;
            acquire = acquire.min(count);
            release = release.min(server.count(same.release(&name, held)).await?.0);
        }
        measurement = measurement.figure(figure, "", vec![acquire.into()]);
        dearest_release = dearest_release.max(release);
    }
    Ok(measurement.figure("release", "", vec![dearest_release.into()]))
}

const TASKS: u32 = 64;

pub(super) fn connections(args: &Args) -> Result<Question> {
    let asks = "64 tasks of one client acquire and release, each its own name. The server counts the connections";
    let mut question = Question::new(args, "mysql-connections", asks)?.compared_with("", 4);
    let length = length(args, 2_000);
    for lock in contestants() {
        add(&mut question, ("", lock.name), async move |url| {
            count_connections(url, lock.peer, length).await
        });
    }
    Ok(question)
}

async fn count_connections(url: &str, peer: Peer, length: Duration) -> Result<Measurement> {
    let (mut observer, locks) = (connect(url).await?, Locks::in_mysql(peer, url, TASKS).await?);
    cycles_per_second(&locks, length / 4).await?;
    let rate = cycles_per_second(&locks, length).await?;
    let peak = status(&mut observer, "Max_used_connections").await? - 1.0;
    let measurement = Measurement::default().figure("cycles", "1/s", vec![rate]);
    Ok(measurement.figure("most connections at once", "", vec![peak]))
}

async fn cycles_per_second(locks: &Locks, length: Duration) -> Result<f64> {
    let (start, end, mut tasks) = (Instant::now(), Deadline::after(length), JoinSet::new());
    for task in 0..TASKS {
        let (locks, name) = (locks.clone(), format!("bench/{task}"));
        tasks.spawn(async move {
            let mut cycles = 0.0;
            while !end.has_passed() {
                cycle(&locks, &name).await?;
                cycles += 1.0;
            }
            Ok(cycles)
        });
    }
    let cycles = tasks.join_all().await.into_iter().sum::<Result<f64>>()?;
    Ok(cycles / Instant::now().since(start).as_secs_f64())
}

const WAITERS: u32 = 200;
/// A lease with this TTL is not renewed during a measurement, so that only the waiters send statements.
const LONG_TTL_MS: u64 = 900_000;
/// The time between two new waiters. If all came at once, they would also poll at once.
const ARRIVAL: Duration = Duration::from_millis(11);

/// Waiters for locks that stay held.
#[derive(Clone, Copy)]
struct Idle {
    peer: Peer,
    clients: u32,
    names: u32,
    holder_ttl_ms: u64,
    /// The time that counts. A sixth of it passes first, because a new waiter asks more often.
    length: Duration,
}

pub(super) fn idle(args: &Args) -> Result<Question> {
    let asks = "200 waiters for held locks, while nothing happens. The server counts the statements (`Questions`). Each waiter is one \
        of the store, not of a queue in its client. The holder is silent, unless a line names its renewals";
    let mut question = Question::new(args, "mysql-idle", asks)?;
    for (setting, clients, names) in [
        ("1 client, 200 names", 1, WAITERS),
        ("1 client, 1 name", 1, 1),
        ("200 clients, 1 name", WAITERS, 1),
    ] {
        for &Lock { name, peer, .. } in contestants() {
            // Beside the polls, each of Cerrojo's waiters reads its record every 12 to 60 s.
            let length = length(args, if peer == Peer::Ours { 60_000 } else { 6_000 });
            let idle = Idle { peer, clients, names, holder_ttl_ms: LONG_TTL_MS, length };
            add(&mut question, (setting, name), async move |url| idle.measure(url).await);
            if peer == Peer::Ours && names > 1 {
                let (name, idle) = (
                    "Cerrojo, with renewals for a TTL of 30 s",
                    Idle { holder_ttl_ms: TTL_MS, ..idle },
                );
                add(&mut question, (setting, name), async move |url| idle.measure(url).await);
            }
        }
    }
    Ok(question)
}

impl Idle {
    async fn measure(self, url: &str) -> Result<Measurement> {
        let names = Vec::from_iter((0..self.names).map(|number| format!("bench/{number}")));
        let (holder, mut held) = (Locks::in_mysql(self.peer, url, self.names).await?, Vec::new());
        for name in &names {
            held.push(holder.acquire(name, self.holder_ttl_ms).await?);
        }
        let mut observer = connect(url).await?;
        let others = status(&mut observer, "Threads_connected").await?;
        let mut waiters = self.start_waiters(url, &names).await?;
        clock::sleep(self.length / 6).await;
        let (before, start) = (status(&mut observer, "Questions").await?, Instant::now());
        clock::sleep(self.length).await;
        let statements = status(&mut observer, "Questions").await? - before - 1.0;
        let rate = statements / Instant::now().since(start).as_secs_f64();
        let connections = status(&mut observer, "Threads_connected").await? - others;
        if let Some(ended) = waiters.try_join_next() {
            ended??;
            return Err("a waiter has stopped waiting".into());
        }
        Ok(Measurement::default()
            .figure("statements", "1/s", vec![rate])
            .figure("further connections", "", vec![connections])
            .figure("in the store's queues", "", Vec::from_iter(queued(&holder, &names).await?)))
    }

    async fn start_waiters(self, url: &str, names: &[String]) -> Result<JoinSet<Result<()>>> {
        let (mut clients, mut waiters) = (Vec::new(), JoinSet::new());
        for _ in 0..self.clients {
            clients.push(Locks::in_mysql(self.peer, url, WAITERS / self.clients).await?);
        }
        let all = clients.iter().cycle().zip(names.iter().cycle()).take(WAITERS as usize);
        for (locks, name) in all {
            waiters.spawn(wait(locks.clone(), name.clone()));
            clock::sleep(ARRIVAL).await;
        }
        Ok(waiters)
    }
}

async fn wait(locks: Locks, name: String) -> Result<()> {
    match locks {
        Locks::Ours(locker) => idle_waiters::wait(locker, name.parse()?).await,
        peer => drop(peer.acquire(&name, TTL_MS).await?),
    }
    Ok(())
}

/// How many waiters Cerrojo's store knows. One that has lost its place may be sending other statements than an idle one.
async fn queued(holder: &Locks, names: &[String]) -> Result<Option<f64>> {
    let (Locks::Ours(locker), mut waiting) = (holder, 0) else { return Ok(None) };
    for name in names {
        waiting += locker.waiters(name).await?.len();
    }
    Ok(Some(waiting as f64))
}

/// Pairs of clients. In each pair, the two hand one lock back and forth.
#[derive(Clone)]
struct HandOffs {
    peer: Peer,
    pairs: u32,
    turns: u32,
    /// The waits are spread evenly, so that the releases fall on all moments between two polls.
    wait_ms: Range<u32>,
}

pub(super) fn hand_offs(args: &Args) -> Result<Question> {
    let asks = "from the start of a release until a waiter in another client has the lock";
    let mut question = Question::new(args, "mysql-hand-offs", asks)?.compared_with("", 2);
    for (setting, pairs, turns, wait_ms) in
        [("after 20 to 40 ms", 1, 100, 20..40), ("after 3 to 4 s", 10, 5, 3_000..4_000)]
    {
        let turns = if args.quick { turns / 4 } else { turns };
        for lock in contestants() {
            let plan = HandOffs { peer: lock.peer, pairs, turns, wait_ms: wait_ms.clone() };
            add(&mut question, (setting, lock.name), async move |url| plan.measure(url).await);
        }
    }
    Ok(question)
}

impl HandOffs {
    async fn measure(&self, url: &str) -> Result<Measurement> {
        let (client, mut pairs) =
            (async || Locks::in_mysql(self.peer, url, 1).await, JoinSet::new());
        for pair in 0..self.pairs {
            pairs.spawn(self.clone().times_ms(pair, [client().await?, client().await?]));
        }
        let times = pairs.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
        let Spread { median, p90, .. } = Spread::of(&times).ok_or("no hand-off")?;
        Ok(Measurement::default().figure("median", "ms", vec![median]).figure(
            "p90",
            "ms",
            vec![p90],
        ))
    }

    async fn times_ms(self, pair: u32, [mut holder, mut next]: [Locks; 2]) -> Result<Vec<f64>> {
        let (name, mut times) = (format!("bench/{pair}"), Vec::new());
        let [least, most] =
            [self.wait_ms.start, self.wait_ms.end].map(|ms| Duration::from_millis(ms.into()));
        cycle(&next, &name).await?;
        let mut held = holder.acquire(&name, TTL_MS).await?;
        for turn in 0..self.turns {
            let more =
                least.abs_diff(most) * (pair * self.turns + turn) / (self.pairs * self.turns);
            let enter = async { next.acquire(&name, TTL_MS).await.map(|it| (Instant::now(), it)) };
            let release = async {
                clock::sleep(least + more).await;
                let released = Instant::now();
                holder.release(&name, held).await.map(|()| released)
            };
            let ((entered, granted), released) = tokio::try_join!(enter, release)?;
            if entered < released {
                return Err("two holders at once".into());
            }
            times.push(entered.since(released).as_secs_f64() * 1e3);
            (held, holder, next) = (granted, next, holder);
        }
        holder.release(&name, held).await?;
        Ok(times)
    }
}
