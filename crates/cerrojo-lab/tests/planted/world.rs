//! Runs a script with its clients, and judges the history.

use std::{
    collections::HashSet,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use cerrojo::{
    FencedGuard, LockName, Locker, Options, OwnerId, Ttl, clock,
    record::{Access, Recorded, Recorder},
};
use cerrojo_lab::{
    history::History,
    judge::{Judgement, LIMIT, Rule, Ruling, judge},
};

use crate::{
    link::{HOP, Link},
    store::{Counter, Fault, Store},
};

pub(crate) const TTL: Duration = Duration::from_secs(2);

pub(crate) fn lock() -> LockName {
    "lock".parse().unwrap()
}

pub(crate) fn ttl(length: Duration) -> Ttl {
    length.try_into().unwrap()
}

pub(crate) struct World {
    pub(crate) store: Arc<Mutex<Store>>,
    pub(crate) a: Client,
    pub(crate) b: Client,
    pub(crate) c: Client,
}

pub(crate) struct Client {
    pub(crate) link: Link,
    pub(crate) locker: Locker<Recorded<Link>>,
    recorder: Recorder,
    counter: Arc<Mutex<Counter>>,
}

impl World {
    fn new(file: &Path, fault: Option<Fault>) -> Self {
        let store = Arc::new(Mutex::new(Store::new(fault)));
        let counter = Arc::new(Mutex::new(Counter::new(fault)));
        let [a, b, c] = ["a", "b", "c"].map(|name| {
            let (link, recorder) = (Link::to(&store), Recorder::append_to(file, name).unwrap());
            let locker = recorder.locker(link.clone(), Options::default());
            Client { link, locker, recorder, counter: Arc::clone(&counter) }
        });
        Self { store, a, b, c }
    }
}

impl Client {
    pub(crate) async fn try_acquire(&self) -> Option<FencedGuard> {
        self.locker.try_acquire(lock()).ttl(ttl(TTL)).await.ok()
    }

    /// Acquires, adds one, and holds on.
    pub(crate) async fn hold(&self) -> FencedGuard {
        let guard = self.try_acquire().await.unwrap();
        self.add_one(&guard).await;
        guard
    }

    /// Acquires, adds one, and leaves the lease to its TTL.
    pub(crate) async fn hold_and_detach(&self) -> OwnerId {
        let guard = self.hold().await;
        let owner = guard.owner();
        guard.detach().await.unwrap();
        owner
    }

    /// Adds one under the lock, if the lock is to be had.
    pub(crate) async fn try_cycle(&self) {
        if let Some(guard) = self.try_acquire().await {
            self.add_one(&guard).await;
            guard.release().await.unwrap();
        }
    }

    pub(crate) fn cut_off(&self) {
        self.link.network().reach = 0..0;
    }

    async fn add_one(&self, guard: &FencedGuard) {
        if let Some(value) = self.read(guard).await {
            self.write_after(guard, value).await;
        }
    }

    pub(crate) async fn read(&self, guard: &FencedGuard) -> Option<u64> {
        // On the paused clock, this access would otherwise begin at the instant at which the previous one ended.
        clock::sleep(HOP).await;
        let access = self.recorder.begin(Access::read("counter").token(guard.token()));
        clock::sleep(HOP).await;
        let value = self.counter.lock().unwrap().read(guard.token());
        match value {
            Some(value) => access.returned(value),
            None => access.refused(),
        }
        value
    }

    pub(crate) async fn write_after(&self, guard: &FencedGuard, seen: u64) {
        let write = Access::write("counter", seen + 1).replaces(seen).token(guard.token());
        // On the paused clock, this access would otherwise begin at the instant at which the previous one ended.
        clock::sleep(HOP).await;
        let access = self.recorder.begin(write);
        clock::sleep(HOP).await;
        match self.counter.lock().unwrap().write(guard.token(), seen + 1) {
            Some(()) => access.admitted(),
            None => access.refused(),
        }
    }
}

/// Without `fault` all verdicts on `script` hold. With it the judge finds that these rules are broken, and no others.
pub(crate) fn finds(fault: Fault, rules: &[Rule], script: impl AsyncFnOnce(&World) + Copy) {
    let sound = run(None, script);
    let holds = sound.verdicts().iter().all(|(_, verdict)| verdict.ruling() == Ruling::Holds);
    assert!(holds, "without the fault: {sound:#?}");

    let faulty = run(Some(fault), script);
    let findings = faulty.verdicts().into_iter().flat_map(|(_, verdict)| &verdict.findings);
    let broken: HashSet<_> = findings.map(|finding| finding.rule).collect();
    assert_eq!(broken, rules.iter().copied().collect(), "with the fault: {faulty:#?}");
}

fn run(fault: Option<Fault>, script: impl AsyncFnOnce(&World)) -> Judgement {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history.jsonl");
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
        // Cerrojo's clock follows the paused one once a sleep has ended early.
        clock::sleep(Duration::from_secs(3_600)).await;
        let world = World::new(&file, fault);
        script(&world).await;
        // The releases of dropped guards belong to the history too.
        clock::sleep(2 * TTL).await;
        [world.a, world.b, world.c].iter().for_each(|client| client.recorder.check().unwrap());
        judge(&History::read(&file).unwrap(), LIMIT)
    })
}
