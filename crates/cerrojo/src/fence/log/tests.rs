//! A log after crashes and edits. `fence/edits.rs` makes edits at random.

use std::fs;

use super::*;
use crate::fence::edits::save;

fn store() -> StoreId {
    StoreId::from_bytes([0xA; 16])
}

fn token(number: u64) -> PresentedToken {
    number.try_into().unwrap()
}

/// A log in a folder of its own, with these records.
async fn log_of(records: &[&[u8]]) -> (tempfile::TempDir, FencedLog) {
    let folder = tempfile::tempdir().unwrap();
    let log = FencedLog::at(folder.path().join("log"));
    for (number, bytes) in (1..).zip(records) {
        log.append(token(number), store(), *bytes).await.unwrap();
    }
    (folder, log)
}

async fn all(log: &FencedLog) -> Vec<Vec<u8>> {
    log.records().await.unwrap().map(|record| record.unwrap().bytes).collect()
}

#[tokio::test]
async fn records_come_back_as_they_were_appended_whatever_they_hold() {
    let nested = Record { token: token(9), store: store(), bytes: b"x".into() }.framed(0);
    let records: [&[u8]; 5] = [b"", b"one", b"\n\n", &nested, &[0xFF; 70_000]];
    let (_folder, log) = log_of(&records).await;
    let fresh = FencedLog::at(log.path.clone());
    for log in [log, fresh] {
        assert_eq!(all(&log).await, records);
        let tokens: Vec<_> =
            log.records().await.unwrap().map(|record| record.unwrap().token.get()).collect();
        assert_eq!(tokens, [1, 2, 3, 4, 5]);
    }
}

#[tokio::test]
async fn a_state_that_stands_where_the_log_belongs_is_not_cut_off() {
    let (_folder, log) = log_of(&[]).await;
    StateFile::at(&log.path).admit(token(7), store()).await.unwrap();
    let refused = log.append(token(3), store(), *b"late").await;
    assert!(matches!(refused, Err(FileError::IsAState { .. })), "{refused:?}");
    assert_eq!(StateFile::at(&log.path).state().await.unwrap().highest(), 7);
}

#[tokio::test]
async fn what_no_append_has_written_is_not_cut_off() {
    let (_folder, log) = log_of(&[b"one", b"two"]).await;
    let whole = fs::read_to_string(&log.path).unwrap();
    fs::remove_file(log.fence.path()).unwrap();
    for text in ["plain\n", "\0binary", &whole.replace('\n', "\r\n"), &format!("{whole}more\n")] {
        fs::write(&log.path, text).unwrap();
        let refused = log.append(token(3), store(), *b"three").await;
        assert!(matches!(refused, Err(FileError::Damaged { .. })), "{text:?}: {refused:?}");
        assert!(log.records().await.is_err());
        assert_eq!(fs::read_to_string(&log.path).unwrap(), text);
    }
}

/// The contents of the files `log.torn-…`, which it removes.
fn take_set_aside(folder: &Path) -> Vec<Vec<u8>> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let torn = paths.filter(|path| path.to_string_lossy().contains("log.torn-"));
    torn.map(|path| (fs::read(&path).unwrap(), fs::remove_file(path).unwrap()).0).collect()
}

fn end_path(log: &FencedLog) -> PathBuf {
    disk::beside(log.fence.path(), ".cerrojo-end")
}

// Proves: fence
#[tokio::test]
async fn a_torn_end_is_set_aside_wherever_it_is_torn() {
    let (folder, log) = log_of(&[b"one"]).await;
    let (first, known_end) = (fs::read(&log.path).unwrap(), fs::read(end_path(&log)).unwrap());
    let bytes = b"cerrojo-record 2 in disguise\n".to_vec();
    let second = Record { token: token(2), store: store(), bytes }.framed(first.len() as u64);
    for cut in 1..second.len() {
        // Without its last newline alone, the record is whole.
        for filler in
            [&[0; 500][..], b""].into_iter().take(if cut + 1 < second.len() { 2 } else { 1 })
        {
            let torn = [&second[..cut], filler].concat();
            save(&log.path, &[first.as_slice(), &torn].concat());
            fs::write(end_path(&log), &known_end).unwrap();
            assert_eq!(all(&log).await, [b"one"]);
            log.append(token(2), store(), *b"two").await.unwrap();
            assert_eq!(all(&log).await, [b"one", b"two"], "cut off at {cut}");
            assert_eq!(take_set_aside(folder.path()), [torn]);
        }
    }
}

#[tokio::test]
async fn a_record_that_was_answered_is_not_taken_for_a_torn_one() {
    let (_folder, log) = log_of(&[b"one", b"two"]).await;
    let whole = fs::read(&log.path).unwrap();
    for cut in whole.len() / 2 + 1..whole.len() - 1 {
        save(&log.path, &whole[..cut]);
        let refused = log.append(token(3), store(), *b"three").await;
        assert!(matches!(refused, Err(FileError::Damaged { .. })), "{cut}: {refused:?}");
    }
}

#[tokio::test]
async fn an_append_after_removed_records_may_be_torn_again() {
    let (folder, log) = log_of(&[b"one", b"two"]).await;
    let whole = fs::read(&log.path).unwrap();
    save(&log.path, &whole[..whole.len() / 2]);
    log.append(token(3), store(), *b"").await.unwrap();
    let mut file = OpenOptions::new().append(true).open(&log.path).unwrap();
    file.write_all(b"cerrojo-rec").unwrap();
    log.append(token(3), store(), *b"three").await.unwrap();
    assert_eq!(take_set_aside(folder.path()), [b"cerrojo-rec"]);
}

#[tokio::test]
async fn a_log_without_its_last_newline_keeps_that_record() {
    let (_folder, log) = log_of(&[b"one", b"two"]).await;
    save(&log.path, fs::read(&log.path).unwrap().trim_ascii_end());
    assert_eq!(all(&log).await, [b"one", b"two"]);
    log.append(token(3), store(), *b"six").await.unwrap();
    assert_eq!(all(&log).await, [b"one", b"two", b"six"]);
}

// Proves: fence
#[tokio::test]
async fn records_that_have_moved_are_damage_also_in_a_copy_without_other_files() {
    let (folder, log) = log_of(&[b"one", b"two", b"six"]).await;
    let whole = fs::read_to_string(&log.path).unwrap();
    let (size, copy) = (whole.len() / 3, FencedLog::at(folder.path().join("copy")));
    for (text, whole_records) in [
        (whole.replace("two", "twoo"), 1),
        (whole.replace("six", "sex"), 2),
        (whole.replacen(" 3 ", " 999 ", 1), 0),
        (whole[size..].to_owned(), 0),
        (whole[2 * size..].to_owned(), 0),
        (whole[2 * size..].trim_end().to_owned(), 0),
        (whole.repeat(2), 3),
        (whole.clone() + &whole[..size], 3),
    ] {
        for log in [&log, &copy] {
            save(&log.path, text.as_bytes());
            let refused = log.append(token(9), store(), *b"ten").await;
            assert!(matches!(refused, Err(FileError::Damaged { .. })), "{text}: {refused:?}");
            assert!(log.records().await.is_err() && fs::read_to_string(&log.path).unwrap() == text);
            let damage = log.damage().await.unwrap().unwrap();
            let place = (damage.whole_records, damage.line, damage.offset_bytes);
            assert_eq!(place, (whole_records, 2 * whole_records + 1, whole_records * size as u64));
        }
    }
    assert_eq!(log.fence.state().await.unwrap().highest(), 3);
}

#[tokio::test]
async fn a_look_at_a_copy_creates_no_file() {
    let ((_folder, log), copies) = (log_of(&[b"one"]).await, tempfile::tempdir().unwrap());
    let copy = FencedLog::at(copies.path().join("copy"));
    fs::copy(&log.path, &copy.path).unwrap();
    assert_eq!((all(&copy).await.len(), copy.state().await.unwrap().highest()), (1, 1));
    assert_eq!(fs::read_dir(copies.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn a_lowered_log_counts_from_its_next_record() {
    let (_folder, log) = log_of(&[b"one", b"two", b"six"]).await;
    let tear = |token: u64| {
        let mut file = OpenOptions::new().append(true).open(&log.path).unwrap();
        write!(file, "cerrojo-record {token} {} 99 00000000\ntorn", store()).unwrap();
    };
    tear(9_000);
    assert_eq!(log.lower().await.unwrap().highest(), 0);
    tear(1);
    log.read(token(1), store()).await.unwrap();
    log.append(token(2), store(), *b"ten").await.unwrap();
    fs::remove_file(log.fence.path()).unwrap();
    assert_eq!((all(&log).await.len(), log.state().await.unwrap().highest()), (4, 2));
}

// Proves: fence
#[tokio::test]
async fn a_changed_byte_is_damage_wherever_it_is() {
    let (_folder, log) = log_of(&[b"one", b"two", b"three"]).await;
    let whole = fs::read(&log.path).unwrap();
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        save(&log.path, &damaged);
        let log = FencedLog::at(log.path.clone());
        let refused = log.append(token(3), store(), *b"four").await;
        assert!(matches!(refused, Err(FileError::Damaged { .. })), "byte {at}: {refused:?}");
        assert_eq!(fs::read(&log.path).unwrap(), damaged);
    }
}

#[tokio::test]
async fn a_lost_state_is_made_up_for_by_the_last_record() {
    let (folder, log) = log_of(&[b"one", b"two"]).await;
    fs::remove_file(folder.path().join("log.fence")).unwrap();
    assert_eq!(log.state().await.unwrap().highest(), 2);
    let stale = log.append(token(1), store(), *b"late").await;
    assert!(matches!(stale, Err(FileError::Stale(_))), "{stale:?}");
    log.append(token(2), store(), *b"three").await.unwrap();
}

#[tokio::test]
async fn a_read_raises_the_fence_of_a_log_and_a_look_does_not() {
    let (_folder, log) = log_of(&[b"one"]).await;
    assert_eq!(all(&log).await.len(), 1);
    assert_eq!(log.state().await.unwrap().highest(), 1);
    assert_eq!(log.read(token(5), store()).await.unwrap().count(), 1);
    let late = log.append(token(4), store(), *b"late").await;
    assert!(matches!(late, Err(FileError::Stale(_))), "{late:?}");
    assert_eq!(all(&log).await.len(), 1);
}

#[tokio::test]
async fn a_log_without_its_state_refuses_only_readers_before_its_last_record() {
    let (folder, log) = log_of(&[b"one", b"two"]).await;
    fs::remove_file(folder.path().join("log.fence")).unwrap();
    for number in [5, 4, 2] {
        assert_eq!(log.read(token(number).as_reader(), store()).await.unwrap().count(), 2);
    }
    let stale = log.read(token(1).as_reader(), store()).await;
    assert!(matches!(stale, Err(FileError::Stale(_))), "{stale:?}");
}

#[tokio::test]
async fn an_adopted_store_counts_anew_and_its_records_follow_the_old_ones() {
    let (_folder, log) = log_of(&[b"one", b"two"]).await;
    let new = StoreId::from_bytes([0xB; 16]);
    let refused = log.append(token(9), new, *b"early").await;
    assert!(matches!(refused, Err(FileError::OtherStore { .. })), "{refused:?}");
    log.adopt(new).await.unwrap();
    log.append(token(1), new, *b"three").await.unwrap();
    assert_eq!(log.records().await.unwrap().last().unwrap().unwrap().store, new);
    let old = log.append(token(9), store(), *b"late").await;
    assert!(matches!(old, Err(FileError::OtherStore { .. })), "{old:?}");
}

#[tokio::test]
async fn two_writers_see_each_others_records() {
    let (_folder, one) = log_of(&[]).await;
    let other = FencedLog::at(one.path.clone());
    for _ in 0..3 {
        one.append(token(1), store(), *b"one").await.unwrap();
        other.append(token(1), store(), *b"other").await.unwrap();
    }
    assert_eq!(all(&one).await, all(&other).await);
    assert_eq!(all(&one).await.len(), 6);
}
