//! The tests that every system can run. The program `portable` of the command runs them too.
//!
//! A child is this very binary started again, as `--child ROLE PATH ...`, and talks by lines.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use cerrojo::{
    Instant, StoreId,
    fence::{FileError, PresentedToken, file::FencedFile, log::FencedLog},
};
use libtest_mimic::Failed;
use tempfile::TempDir;

use crate::Process;

/// Longer than anything takes on a busy machine; it only bounds a test that fails.
pub(crate) const LONG: Duration = Duration::from_secs(60);

/// How long a test waits at a fence that it expects to be busy.
pub(crate) const SHORT: Duration = Duration::from_millis(100);

pub(crate) type Proof = fn() -> Result<(), Failed>;

/// Each test by the name of its function.
macro_rules! tests {
    ($($proof:ident),* $(,)?) => { [$((stringify!($proof), $proof as Proof)),*] };
}

pub(crate) const TESTS: &[(&str, Proof)] = &tests![
    a_kill_leaves_old_or_new_and_never_a_lower_fence,
    a_kill_leaves_whole_records_in_the_log,
    a_frozen_client_holds_others_off_until_their_deadline_and_corrupts_nothing,
    a_crowd_loses_no_update_and_gets_no_stale_one_in,
    a_crowd_appends_to_a_log_in_the_order_of_tokens,
    a_read_raises_the_fence_of_a_file,
    a_token_of_another_store_is_refused_until_the_store_is_adopted,
    a_damaged_state_is_refused,
    a_file_without_a_state_has_admitted_nothing,
    a_log_with_two_names_takes_no_record_by_either,
    a_change_that_panics_changes_nothing_and_lets_others_in,
];

// What parents and children share.

pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

pub(crate) fn store() -> StoreId {
    StoreId::from_bytes([0xA; 16])
}

pub(crate) fn token(number: u64) -> PresentedToken {
    number.try_into().unwrap()
}

/// The contents that this token writes. They span a few pages, so that a partial write shows.
pub(crate) fn page(number: u64) -> Vec<u8> {
    let length = usize::try_from(number * 7919 % 20_000).unwrap();
    format!("{number}:{}:{number}", "x".repeat(length)).into_bytes()
}

/// The token that wrote the file; fails unless the file is whole.
pub(crate) fn writer_of(contents: &[u8]) -> u64 {
    let text = str::from_utf8(contents).unwrap();
    let number = text.split(':').next().unwrap().parse().unwrap();
    assert!(contents == page(number), "torn: {} bytes begin as those of {number}", contents.len());
    number
}

fn say(line: &str) {
    println!("{line}");
    io::stdout().flush().unwrap();
}

// The children.

pub(crate) fn role(words: &[String]) {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    block_on(async {
        match words.as_slice() {
            ["write", path] => write(&FencedFile::at(path)).await,
            ["read", path] => read(&FencedFile::at(path)).await,
            ["append", path] => append(&FencedLog::at(path)).await,
            ["enter", path, number] => enter(&FencedFile::at(path), number.parse().unwrap()).await,
            ["crowd", path, cycles] => updates(path, cycles.parse().unwrap()).await,
            ["log-crowd", path, cycles] => appends(path, cycles.parse().unwrap()).await,
            _ => panic!("no role {words:?}"),
        }
    });
}

/// Updates under one token after the other without end, and says each that has been done.
async fn write(file: &FencedFile) {
    let first = file.state().await.unwrap().highest() + 1;
    say(&format!("from {first}"));
    for number in first..u64::MAX {
        // The first access under a grant reads or writes.
        if number.is_multiple_of(2) {
            let old = file.read(token(number), store()).await.unwrap();
            assert!(old.is_none_or(|old| writer_of(&old) < number));
        }
        file.update(token(number), store(), move |_| page(number)).await.unwrap();
        say(&format!("done {number}"));
    }
}

/// Reads as one reader after the other without end.
async fn read(file: &FencedFile) {
    let first = file.state().await.unwrap().highest() + 1;
    say(&format!("from {first}"));
    for number in first..u64::MAX {
        file.read(token(number).as_reader(), store()).await.unwrap();
        say(&format!("done {number}"));
    }
}

async fn append(log: &FencedLog) {
    let first = log.state().await.unwrap().highest() + 1;
    say(&format!("from {first}"));
    for number in first..u64::MAX {
        log.append(token(number), store(), page(number)).await.unwrap();
        say(&format!("done {number}"));
    }
}

/// Stays inside an update until a line arrives on stdin.
async fn enter(file: &FencedFile, number: u64) {
    let change = move |_: Option<&[u8]>| {
        say("inside");
        io::stdin().lines().next();
        page(number)
    };
    match file.update(token(number), store(), change).await {
        Ok(()) => say("done"),
        Err(error) => say(&error.to_string()),
    }
}

/// Adds one line for each update that is admitted, and comes with an older token after each.
async fn updates(path: &str, cycles: usize) {
    let file = FencedFile::at(path).wait(LONG);
    wait_for_start();
    for cycle in 0..cycles {
        let number = loop {
            let number = next_token(cycle, file.state().await.unwrap().highest());
            match file.update(token(number), store(), move |old| add_line(old, number)).await {
                Ok(()) => break number,
                Err(FileError::Stale(_)) => {}
                Err(error) => panic!("{error}"),
            }
        };
        if number > 1 {
            let late = file.update(token(number - 1), store(), |_| "stale".to_owned()).await;
            assert!(matches!(late, Err(FileError::Stale(_))), "{late:?}");
        }
    }
    say("done");
}

async fn appends(path: &str, cycles: usize) {
    let log = FencedLog::at(path).wait(LONG);
    wait_for_start();
    for cycle in 0..cycles {
        loop {
            let number = next_token(cycle, log.state().await.unwrap().highest());
            match log.append(token(number), store(), *b"line").await {
                Ok(()) => break,
                Err(FileError::Stale(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
    say("done");
}

fn wait_for_start() {
    say("ready");
    io::stdin().lines().next();
}

/// As if every fourth update were the first under a new grant.
fn next_token(cycle: usize, highest: u64) -> u64 {
    (highest + u64::from(cycle.is_multiple_of(4))).max(1)
}

fn add_line(old: Option<&[u8]>, number: u64) -> Vec<u8> {
    [old.unwrap_or_default(), format!("{number}\n").as_bytes()].concat()
}

// What a parent needs.

pub(crate) fn child(role: &str, path: &Path, more: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--child", role]).arg(path).args(more);
    command
}

/// A path in a folder of its own.
pub(crate) fn place() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    (folder, path)
}

/// How many rounds: the short form, or the long one with `CERROJO_TEST_LONG`.
pub(crate) fn rounds(short: usize, long: usize) -> usize {
    if std::env::var_os("CERROJO_TEST_LONG").is_some() { long } else { short }
}

/// A delay under `max`, spread evenly over the rounds and the same in every run.
fn spread(round: usize, max: Duration) -> Duration {
    max * u32::try_from(round * 617 % 1000).unwrap() / 1000
}

/// Lets a child work, kills it, and answers the last token that it said to have finished.
pub(crate) fn work_and_die(command: &mut Command, round: usize, last: u64) -> Result<u64, Failed> {
    let mut worker = Process::spawn(command)?;
    let first: u64 = worker.line(LONG)?.strip_prefix("from ").unwrap().parse()?;
    assert!(first > last, "the fence was lowered: {first} comes after {last}");
    assert_eq!(worker.line(LONG)?, format!("done {first}"));
    worker.kill_after(spread(round, Duration::from_millis(25)))?;
    let said = worker.rest(LONG)?;
    let mut done = said.iter().filter_map(|line| line.strip_prefix("done ")?.parse().ok());
    Ok(done.next_back().unwrap_or(first))
}

pub(crate) fn listed(path: &Path) -> Vec<String> {
    let names = fs::read_dir(path.parent().unwrap()).unwrap();
    let mut names: Vec<_> =
        names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

// Crashes.

// Proves: fence
fn a_kill_leaves_old_or_new_and_never_a_lower_fence() -> Result<(), Failed> {
    let (_folder, path) = place();
    let mut last = 0;
    for round in 0..rounds(60, 1_000) {
        last = work_and_die(&mut child("write", &path, &[]), round, last)?;
        last = check_file(&path, last);
    }
    Ok(())
}

/// The file is whole, not older than what was done, and its fence not lower; answers how high that is.
pub(crate) fn check_file(path: &Path, last: u64) -> u64 {
    let highest = block_on(FencedFile::at(path).state()).unwrap().highest();
    let writer = writer_of(&fs::read(path).unwrap());
    assert!(writer >= last && highest >= writer, "{writer} wrote, {last} was done, {highest} read");
    highest
}

// Proves: fence
fn a_kill_leaves_whole_records_in_the_log() -> Result<(), Failed> {
    let (_folder, path) = place();
    let mut last = 0;
    for round in 0..rounds(40, 400) {
        last = work_and_die(&mut child("append", &path, &[]), round, last)?;
        last = check_log(&path, last);
    }
    Ok(())
}

/// All that was appended is there and in order; answers how high the fence is.
pub(crate) fn check_log(path: &Path, last: u64) -> u64 {
    let log = FencedLog::at(path);
    let records: Vec<_> = block_on(log.records()).unwrap().map(|record| record.unwrap()).collect();
    let tokens: Vec<_> = records.iter().map(|record| record.token.get()).collect();
    assert!(tokens.is_sorted() && tokens.last() >= Some(&last), "{last}: {tokens:?}");
    for record in &records {
        assert_eq!(writer_of(&record.bytes), record.token.get());
    }
    let highest = block_on(log.state()).unwrap().highest();
    assert!(highest >= last);
    highest
}

// Freezes and crowds.

/// The frozen client blocks nobody once it is killed.
// Proves: fence
fn a_frozen_client_holds_others_off_until_their_deadline_and_corrupts_nothing() -> Result<(), Failed>
{
    let (_folder, path) = place();
    let file = FencedFile::at(&path);
    block_on(file.update(token(1), store(), |_| page(1)))?;
    let mut inside = Process::spawn(&mut child("enter", &path, &["2"]))?;
    assert_eq!(inside.line(LONG)?, "inside");
    inside.freeze()?;
    for number in [1, 2, 3] {
        let start = Instant::now();
        let busy = block_on(file.clone().wait(SHORT).update(token(number), store(), |_| page(9)));
        assert!(matches!(&busy, Err(FileError::Busy { waited: SHORT, .. })), "{busy:?}");
        assert!(Instant::now().since(start) >= SHORT, "not before the deadline");
    }
    assert_eq!(writer_of(&fs::read(&path)?), 1);
    inside.kill()?;
    block_on(file.wait(LONG).update(token(3), store(), |_| page(3)))?;
    assert_eq!(writer_of(&fs::read(&path)?), 3);
    thawed(&path)
}

/// A frozen client that wakes up can finish its update, because nobody could pass the fence meanwhile.
fn thawed(path: &Path) -> Result<(), Failed> {
    let mut inside = Process::spawn(&mut child("enter", path, &["4"]))?;
    assert_eq!(inside.line(LONG)?, "inside");
    inside.freeze()?;
    inside.thaw()?;
    assert_eq!(inside.ask("go on", LONG)?, "done");
    assert_eq!(writer_of(&fs::read(path)?), 4);
    Ok(())
}

/// Starts sixteen children at once. Each makes `cycles` writes.
fn run_crowd(role: &str, path: &Path, cycles: usize) -> Result<usize, Failed> {
    const CHILDREN: usize = 16;
    let spawn = |_| Process::spawn(&mut child(role, path, &[&cycles.to_string()]));
    let mut children = (0..CHILDREN).map(spawn).collect::<Result<Vec<_>, _>>()?;
    for child in &mut children {
        assert_eq!(child.line(LONG)?, "ready");
    }
    for child in &mut children {
        child.say("go")?;
    }
    for child in &children {
        assert_eq!(child.line(LONG * 10)?, "done");
    }
    Ok(CHILDREN * cycles)
}

// Proves: fence
fn a_crowd_loses_no_update_and_gets_no_stale_one_in() -> Result<(), Failed> {
    let (_folder, path) = place();
    let done = run_crowd("crowd", &path, 200)?;
    let text = fs::read_to_string(&path)?;
    let tokens: Vec<u64> = text.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted(), "a stale update got in");
    assert_eq!(tokens.len(), done, "an update was lost");
    assert_eq!(block_on(FencedFile::at(&path).state())?.highest(), tokens[done - 1]);
    Ok(())
}

// Proves: fence
fn a_crowd_appends_to_a_log_in_the_order_of_tokens() -> Result<(), Failed> {
    let (_folder, path) = place();
    let done = run_crowd("log-crowd", &path, rounds(50, 500))?;
    let records = block_on(FencedLog::at(&path).records())?;
    let tokens: Vec<_> = records.map(|record| record.unwrap().token).collect();
    assert!(tokens.is_sorted() && tokens.len() == done, "{} of {done}", tokens.len());
    Ok(())
}

// Rules.

// Proves: fence
fn a_read_raises_the_fence_of_a_file() -> Result<(), Failed> {
    let (_folder, path) = place();
    let file = FencedFile::at(&path);
    assert_eq!(block_on(file.read(token(33), store()))?, None);
    assert_eq!(block_on(file.read(token(34), store()))?, None);
    let late = block_on(file.update(token(33), store(), |_| page(33)));
    assert!(matches!(late, Err(FileError::Stale(stale)) if stale.highest == 34));
    assert!(!path.exists());
    block_on(file.update(token(34), store(), |_| page(34)))?;
    Ok(())
}

// Proves: store-id
fn a_token_of_another_store_is_refused_until_the_store_is_adopted() -> Result<(), Failed> {
    let (_folder, path) = place();
    let (file, new) = (FencedFile::at(&path), StoreId::from_bytes([0xB; 16]));
    block_on(file.update(token(9), store(), |_| page(9)))?;
    for number in [1, 9, 99] {
        let refused = block_on(file.update(token(number), new, |_| page(1)));
        assert!(matches!(&refused, Err(FileError::OtherStore { .. })), "{refused:?}");
        let message = refused.unwrap_err().to_string();
        assert!(message.contains(&new.to_string()) && message.contains(&store().to_string()));
    }
    assert_eq!(writer_of(&fs::read(&path)?), 9);
    block_on(file.adopt(new))?;
    block_on(file.update(token(1), new, |_| page(1)))?;
    let old = block_on(file.update(token(10), store(), |_| page(10)));
    assert!(matches!(old, Err(FileError::OtherStore { .. })), "{old:?}");
    Ok(())
}

// Proves: fence
fn a_damaged_state_is_refused() -> Result<(), Failed> {
    let (folder, path) = place();
    let (file, state) = (FencedFile::at(&path), folder.path().join("data.fence"));
    block_on(file.update(token(9), store(), |_| page(9)))?;
    let good = fs::read_to_string(&state)?;
    let lower = good.replace("highest 9", "highest 8");
    for bad in [lower, good[..30].to_owned(), good.repeat(2), String::new()] {
        fs::write(&state, &bad)?;
        let refused = block_on(file.update(token(99), store(), |_| page(99)));
        assert!(matches!(&refused, Err(FileError::Damaged { .. })), "{bad}: {refused:?}");
        assert!(matches!(block_on(file.state()), Err(FileError::Damaged { .. })));
        assert_eq!(fs::read_to_string(&state)?, bad);
    }
    fs::write(&state, "hello")?;
    let refused = block_on(file.read(token(99), store()));
    assert!(matches!(&refused, Err(FileError::NotAState { .. })), "{refused:?}");
    assert_eq!(writer_of(&fs::read(&path)?), 9);
    fs::write(&state, good)?;
    block_on(file.update(token(9), store(), |_| page(9)))?;
    Ok(())
}

fn a_file_without_a_state_has_admitted_nothing() -> Result<(), Failed> {
    let (_folder, path) = place();
    fs::write(&path, page(1))?;
    let file = FencedFile::at(&path);
    assert_eq!(block_on(file.state())?, cerrojo::fence::state::State::default());
    assert_eq!(listed(&path), ["data"], "a look leaves nothing");
    assert_eq!(block_on(file.read(token(3), store()))?, Some(page(1)));
    assert_eq!(block_on(file.state())?.store(), Some(store()));
    Ok(())
}

/// A second hard link comes from `cp -al`, or from a tool that merges equal files.
// Proves: fence
fn a_log_with_two_names_takes_no_record_by_either() -> Result<(), Failed> {
    let [(_here, one), (_there, other)] = [place(), place()];
    let logs = [FencedLog::at(&one), FencedLog::at(&other)];
    block_on(logs[0].append(token(1), store(), page(1)))?;
    fs::hard_link(&one, &other)?;
    for log in &logs {
        let refused = block_on(log.append(token(2), store(), page(2)));
        assert!(matches!(refused, Err(FileError::NotAFile { .. })), "{refused:?}");
        let refused = block_on(log.read(token(2), store()));
        assert!(matches!(refused, Err(FileError::NotAFile { .. })), "{refused:?}");
        assert_eq!(block_on(log.records())?.count(), 1);
    }
    fs::remove_file(&other)?;
    // The fence was not raised.
    block_on(logs[0].append(token(1), store(), page(1)))?;
    Ok(())
}

fn a_change_that_panics_changes_nothing_and_lets_others_in() -> Result<(), Failed> {
    let (_folder, path) = place();
    let file = FencedFile::at(&path);
    block_on(file.update(token(1), store(), |_| page(1)))?;
    let panicking = file.clone();
    let ended = std::thread::spawn(move || {
        let change = |_: Option<&[u8]>| -> Vec<u8> { std::panic::resume_unwind(Box::new(())) };
        block_on(panicking.update(token(1), store(), change))
    })
    .join();
    assert!(ended.is_err());
    assert_eq!(writer_of(&fs::read(&path)?), 1);
    block_on(file.wait(SHORT).update(token(1), store(), |_| page(1)))?;
    Ok(())
}
