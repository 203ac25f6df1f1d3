//! A forked child has a copy of its parent's guards, waiters and runtime.

use std::{
    fs,
    io::{self, Read},
    process::Command,
};

use cerrojo::{Result, clock};
use cerrojo_testbed::{BucketServer, Cloud, Direction, Fork, Process, need};
use cerrojo_tests::{LONG, Outcome, child::say, kind, millis, runtime, ttl};
use futures_util::FutureExt;
use libtest_mimic::Trial;
use tokio::runtime::Runtime;

use crate::site::{ENDLESS_MS, behind_proxy, connect, holder, on, one_thread};

pub(crate) const ROLE: &str = "fork";
pub(crate) const IDLE_ROLE: &str = "fork-without-a-runtime";
pub(crate) const CALLING_ROLE: &str = "fork-during-calls";
pub(crate) const LOOKING_ROLE: &str = "fork-during-a-look";
pub(crate) const BORROWING_ROLE: &str = "fork-and-use-the-parents-store";
pub(crate) const RETRYING_ROLE: &str = "fork-during-retries";

const HELD: [&str; 3] = ["dropped", "released", "outlives"];

pub(crate) fn tests() -> Vec<Trial> {
    // Proves: owner-only
    let name = "a_forked_child_neither_releases_nor_renews_nor_waits_for_its_parent";
    let mut all =
        on(name, &["postgres", "mysql", "redis", "redlock", "kubernetes"], child_changes_nothing);
    let name = "a_guard_in_a_forked_child_looks_held_no_longer_than_its_validity";
    all.extend(on(name, &["redis"], childs_guard_expires));
    let name = "a_forked_child_neither_sends_its_parents_calls_nor_reads_their_answers";
    all.extend(on(
        name,
        &["postgres", "mysql", "redis", "kubernetes"],
        child_leaves_connections_alone,
    ));
    let name = "a_forked_child_retries_no_release_of_its_parent";
    all.extend(on(name, &["mysql", "redis", "kubernetes"], child_retries_nothing));
    let name = "a_forked_childs_own_call_uses_no_connection_of_its_parent";
    all.extend(on(name, &["mysql", "redis"], |url| child_sends_nothing(BORROWING_ROLE, url)));
    // On `mysql` a request never waits in a connection: the first poll of its call sends it.
    let name = "a_forked_child_sends_no_request_of_its_parent";
    all.extend(on(name, &["kubernetes"], |url| child_sends_nothing(LOOKING_ROLE, url)));
    let on_s3 = Trial::test(format!("s3::{name}"), || {
        let server = BucketServer::start(Cloud::S3)?;
        child_sends_nothing(LOOKING_ROLE, &server.url("locks"))
    });
    all.push(on_s3.with_ignored_flag(need(Cloud::S3.program()).is_ignored()));
    all
}

fn start_parent(fork: &Fork, role: &str, url: &str) -> io::Result<Process> {
    let mut command = Command::new(std::env::current_exe()?);
    Process::spawn(fork.apply(command.args(["--child", role, url]).envs(Cloud::variables())))
}

/// Returns `true` in the parent, once the child has ended.
fn fork_and_wait() -> bool {
    let parent = std::process::id();
    let (mut end_of_child, child_lives) = io::pipe().unwrap();
    fs::create_dir(Fork::AT).unwrap();
    if std::process::id() != parent {
        std::mem::forget(child_lives);
        return false;
    }
    drop(child_lives);
    end_of_child.read_to_end(&mut Vec::new()).unwrap();
    say("child ended");
    true
}

fn child_changes_nothing(url: &str) -> Outcome {
    let runtime = runtime();
    let locks = runtime.block_on(connect(url))?;
    let _awaited = runtime.block_on(locks.acquire("awaited").into_future())?;
    let fork = Fork::new()?;
    let parent = start_parent(&fork, ROLE, url)?;
    let said = [parent.line(LONG)?, parent.line(LONG)?];
    for name in HELD {
        assert!(holder(url, name)?.is_some(), "the child has released `{name}`");
    }
    assert_eq!(said, ["release: Some(Lost), renewals: 0, waiter: Some(Invalid)", "child ended"]);
    Ok(())
}

pub(crate) fn play(url: &str) -> Result<()> {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    let hold = |name, ms| runtime.block_on(locks.acquire(name).ttl(ttl(ms)).into_future());
    let [dropped, released, outlives] = HELD.map(|name| hold(name, ENDLESS_MS).unwrap());
    let renewed = hold("renewed", 3_000)?;
    let mut waiter = locks.acquire("awaited").wait(millis(2_000)).into_future();
    runtime.block_on(async { assert!((&mut waiter).now_or_never().is_none()) });
    let renewals = renewed.renewals();
    if fork_and_wait() {
        // It keeps its locks until the test ends it.
        io::stdin().lines().next();
        return Ok(());
    }
    drop(dropped);
    runtime.block_on(async {
        let release = kind(released.release().await);
        renewed.signal().valid_until_changes(renewed.valid_until()).await;
        let renewals = renewed.renewals() - renewals;
        let waiter = kind(waiter.await);
        say(&format!("release: {release:?}, renewals: {renewals}, waiter: {waiter:?}"));
    });
    drop((runtime, outlives, renewed));
    Ok(())
}

fn childs_guard_expires(url: &str) -> Outcome {
    let fork = Fork::new()?;
    let parent = start_parent(&fork, IDLE_ROLE, url)?;
    assert_eq!(parent.line(LONG)?, "at the fork: Held, after its validity: Lost");
    Ok(())
}

/// The child never runs its parent's runtime, so no task tells its guard of the end.
pub(crate) fn play_idle(url: &str) -> Result<()> {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    let guard = runtime.block_on(locks.acquire("inherited").ttl(ttl(6_000)).into_future())?;
    if fork_and_wait() {
        return Ok(());
    }
    let first = guard.state();
    one_thread().block_on(async { clock::sleep(guard.remaining() + millis(1)).await });
    say(&format!("at the fork: {first:?}, after its validity: {:?}", guard.state()));
    std::process::exit(0);
}

/// Answers are matched to calls by their order. With one answer too few or too many, a call would get that of another.
fn child_leaves_connections_alone(url: &str) -> Outcome {
    let runtime = runtime();
    let locks = runtime.block_on(connect(url))?;
    let _taken = runtime.block_on(locks.acquire("taken").ttl(ttl(ENDLESS_MS)).into_future())?;
    let (fork, (proxy, far_url)) = (Fork::new()?, behind_proxy(url)?);
    let mut parent = start_parent(&fork, CALLING_ROLE, &far_url)?;
    assert_eq!(parent.line(LONG)?, "connected");
    proxy.delay(Direction::ToClient, millis(200))?;
    assert_eq!(parent.ask("fork", LONG)?, "child ended");
    let by_child = holder(url, "free")?;
    assert_eq!(parent.ask("go on", LONG)?, "has the lock of another: false");
    assert_eq!(by_child, None, "the child has sent its parent's call");
    Ok(())
}

/// Forks with one call that is sent, and one that is not yet.
pub(crate) fn play_calling(url: &str) -> Result<()> {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    say("connected");
    io::stdin().lines().next();
    let begin = |name: &'static str| {
        let _within = runtime.enter();
        let mut call = locks.try_acquire(name).ttl(ttl(ENDLESS_MS)).into_future();
        assert!((&mut call).now_or_never().is_none());
        call
    };
    let sent = begin("taken");
    run_for(&runtime, 20);
    let unsent = begin("free");
    let_child_run(&runtime);
    // The child may have taken the event of an answer, so a timeout is right too.
    let (taken, _free) = runtime.block_on(async { tokio::join!(sent, unsent) });
    say(&format!("has the lock of another: {}", taken.is_ok()));
    Ok(())
}

/// A connection of the child would send its events to the parent's runtime too, which can make the parent hang.
fn child_retries_nothing(url: &str) -> Outcome {
    let (fork, (proxy, url)) = (Fork::new()?, behind_proxy(url)?);
    let mut sent = Vec::new();
    for call in ["release", "drop", "acquire"] {
        let mut parent = start_parent(&fork, RETRYING_ROLE, &url)?;
        assert_eq!(parent.ask(call, LONG)?, "connected");
        proxy.refuse()?;
        proxy.cut_after(Direction::ToServer, 1)?;
        assert_eq!(parent.ask("call", LONG)?, "called");
        proxy.reset()?;
        proxy.heal()?;
        let before = proxy.counts()?.to_server.arrived;
        assert_eq!(parent.ask("fork", LONG)?, "child ended");
        sent.push(proxy.counts()?.to_server.arrived - before);
    }
    assert_eq!(sent, [0; 3], "the child has sent bytes");
    Ok(())
}

/// Forks after a call with an unknown outcome, while a task waits to retry the release.
pub(crate) fn play_retrying(url: &str) -> Result<()> {
    let call = io::stdin().lines().next().unwrap().unwrap();
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    let acquire = |name: &str| locks.try_acquire(name).ttl(ttl(9_000)).into_future();
    let guard = runtime.block_on(acquire(&call))?;
    say("connected");
    io::stdin().lines().next();
    match call.as_str() {
        "release" => assert!(runtime.block_on(guard.release()).is_err()),
        "drop" => drop(guard),
        _ => assert!(runtime.block_on(acquire("free")).is_err()),
    }
    run_for(&runtime, 50);
    say("called");
    io::stdin().lines().next();
    let_child_run(&runtime);
    Ok(())
}

fn child_sends_nothing(role: &str, url: &str) -> Outcome {
    let (fork, (proxy, url)) = (Fork::new()?, behind_proxy(url)?);
    let mut parent = start_parent(&fork, role, &url)?;
    assert_eq!(parent.line(LONG)?, "connected");
    let before = proxy.counts()?.to_server.arrived;
    assert_eq!(parent.ask("fork", LONG)?, "child ended");
    assert_eq!(proxy.counts()?.to_server.arrived, before, "the child has sent a request");
    assert_eq!(parent.ask("go on", LONG)?, "holder: None");
    Ok(())
}

/// Forks with a request that its connection has not sent yet.
pub(crate) fn play_looking(url: &str) -> Result<()> {
    let runtime = one_thread();
    runtime.block_on(cerrojo::init_store(url, &[]))?;
    let locks = runtime.block_on(connect(url))?;
    say("connected");
    io::stdin().lines().next();
    let mut look = Box::pin(async { locks.holder(&"free".parse()?).await });
    runtime.block_on(async { assert!((&mut look).now_or_never().is_none()) });
    let_child_run(&runtime);
    say(&format!("holder: {:?}", runtime.block_on(look)?));
    Ok(())
}

/// The child begins a call on the store and the runtime that it has inherited. On a shared socket, it could take its parent's answer.
pub(crate) fn play_borrowing(url: &str) -> Result<()> {
    let runtime = one_thread();
    let locks = runtime.block_on(connect(url))?;
    say("connected");
    io::stdin().lines().next();
    let look = async { locks.holder(&"free".parse()?).await };
    if !fork_and_wait() {
        drop(runtime.block_on(async { clock::within(millis(900), look).await }));
        std::process::exit(0);
    }
    io::stdin().lines().next();
    say(&format!("holder: {:?}", runtime.block_on(look)?));
    Ok(())
}

/// A child runs the runtime, and ends. Returns when the test says so.
fn let_child_run(runtime: &Runtime) {
    if !fork_and_wait() {
        // Nothing should happen, so there is no event to wait for.
        run_for(runtime, 900);
        std::process::exit(0);
    }
    io::stdin().lines().next();
}

fn run_for(runtime: &Runtime, ms: u64) {
    runtime.block_on(async { clock::sleep(millis(ms)).await });
}
