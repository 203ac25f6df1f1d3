//! Local stores before and after a fork.

use std::{
    fs,
    io::{PipeReader, Read, pipe},
    process::exit,
    time::Duration,
};

use cerrojo::{
    Deadline, Locker, Result, Ttl,
    backend::local::{Local, LocalLease, TICK},
    clock,
    spi::{Acquired, Backend, Lease, Request},
};
use cerrojo_testbed::Fork;
use cerrojo_tests::{LONG, block_until};
use tokio::runtime::{Builder, Runtime};

use super::{FORKED, run_forked, say};

/// How often a store is closed and the process forked at once.
const FORKS: usize = 60;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn block_on<F: Future>(work: F) -> F::Output {
    runtime().block_on(work)
}

/// Forks. The parent gets a handle to await the child's end, and the child gets `None`.
fn fork() -> Option<End> {
    let before = std::process::id();
    let (end, alive) = pipe().unwrap();
    fs::create_dir(Fork::AT).unwrap();
    if std::process::id() == before {
        return Some(End(end));
    }
    // Closed by the kernel when this process ends.
    std::mem::forget(alive);
    None
}

struct End(PipeReader);

impl End {
    fn wait(mut self) {
        self.0.read_to_end(&mut vec![]).unwrap();
    }
}

#[test]
fn a_store_that_was_opened_before_a_fork_says_so_and_its_leases_stay_with_the_parent() {
    if std::env::var_os(FORKED).is_some() {
        use_on_both_sides();
    }
    let test = "of_local_stores::a_store_that_was_opened_before_a_fork_says_so_and_its_leases_stay_with_the_parent";
    let text = run_forked(test);
    for wanted in [
        "child acquires: invalid, true",
        "child renews: lost, true",
        "child releases: lost, true",
        "child anew: ok",
        "parent renews: ok",
        "parent releases: ok",
    ] {
        assert!(text.lines().any(|line| line == wanted), "no {wanted:?} in {text}");
    }
}

async fn acquire(store: &Local, name: &str) -> Result<LocalLease> {
    let request = Request::new(name.parse()?, Ttl::secs(60)?);
    match store.acquire(&request).await? {
        Acquired::Granted(lease) => Ok(lease),
        Acquired::Refused(refusal) => panic!("{name}: {refusal:?}"),
    }
}

fn report<T>(what: &str, outcome: Result<T>) {
    say(&match outcome {
        Ok(_) => format!("{what}: ok"),
        Err(error) => {
            format!("{what}: {}, {}", error.kind().as_str(), error.to_string().contains("forked"))
        }
    });
}

fn use_on_both_sides() -> ! {
    let place = tempfile::tempdir().unwrap();
    let folder = place.path().join("store");
    let store = block_on(Local::connect(&folder)).unwrap();
    let mut lease = block_on(acquire(&store, "held")).unwrap();
    let Some(end) = fork() else {
        block_on(async {
            report("child acquires", acquire(&store, "other").await);
            report("child renews", lease.renew().await);
            report("child releases", lease.release().await);
            report("child anew", Local::connect(&folder).await);
        });
        drop((lease, store));
        exit(0);
    };
    end.wait();
    block_on(async {
        report("parent renews", lease.renew().await);
        report("parent releases", lease.release().await);
    });
    drop(place);
    exit(0)
}

#[test]
fn a_child_that_is_forked_just_after_a_close_can_open_the_store() {
    if std::env::var_os(FORKED).is_some() {
        close_and_fork();
    }
    let text =
        run_forked("of_local_stores::a_child_that_is_forked_just_after_a_close_can_open_the_store");
    let entered = text.lines().filter(|line| line.starts_with("child: ok")).count();
    assert_eq!(entered, FORKS, "{text}");
}

fn close_and_fork() -> ! {
    let place = tempfile::tempdir().unwrap();
    let folder = place.path().join("store");
    let enter = |name: &str| {
        block_on(async {
            let locks = Locker::new(Local::connect(&folder).await?);
            locks.acquire(name).wait(Duration::from_secs(20)).await?.release().await
        })
    };
    let mut ends = vec![];
    for _ in 0..FORKS {
        enter("parent").unwrap();
        let Some(end) = fork() else {
            report("child", enter("child"));
            exit(0);
        };
        ends.push(end);
    }
    ends.into_iter().for_each(End::wait);
    drop(place);
    exit(0)
}

/// A thread that ends holds locks of the standard library. A child that is forked at that moment hangs on them.
#[test]
fn a_closed_store_has_no_thread_left() {
    let place = tempfile::tempdir().unwrap();
    let (folder, damaged) = (place.path().join("store"), place.path().join("damaged"));
    fs::create_dir(&damaged).unwrap();
    fs::write(damaged.join("locks.db"), [b'x'; 4096]).unwrap();
    for round in 0..FORKS {
        let runtime = runtime();
        let store = runtime.block_on(Local::connect(&folder)).unwrap();
        let lockers = [Locker::new(store.clone()), Locker::new(store)];
        block_until("threads for the database and for wake-ups", || {
            runtime.block_on(wait_in_vain(&lockers));
            threads_of_stores().len() == 2
        });
        for locker in &lockers {
            runtime.block_on(locker.close(Deadline::after(LONG))).unwrap();
        }
        // Once, the socket for wake-ups is deleted under a thread that has stopped ticking.
        if round == 0 {
            runtime.block_on(clock::sleep(2 * TICK));
            fs::remove_dir_all(&folder).unwrap();
        }
        drop((runtime, lockers));
        assert_eq!(threads_of_stores(), [""; 0], "after close {round}");
        block_on(Local::connect(&damaged)).unwrap_err();
        assert_eq!(threads_of_stores(), [""; 0], "after failed open {round}");
    }
}

/// The first waiter that reaches the queue in time starts the thread for wake-ups.
async fn wait_in_vain([holder, waiter]: &[Locker<Local>; 2]) {
    let guard = holder.acquire("held").await.unwrap();
    waiter.acquire("held").wait(Duration::from_millis(5)).await.unwrap_err();
    guard.release().await.unwrap();
}

/// The names of the stores' threads that are not yet exiting.
fn threads_of_stores() -> Vec<String> {
    /// The kernel's flag of a thread that is in its last system call.
    const PF_EXITING: u32 = 4;
    let name_if_running = |stat: String| {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let flags: u32 = fields.split(' ').nth(6)?.parse().ok()?;
        (name.starts_with("cerrojo-") && flags & PF_EXITING == 0).then(|| name.to_owned())
    };
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let stats = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
    stats.filter_map(name_if_running).collect()
}
