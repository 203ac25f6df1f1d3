//! What the library's recorder writes, the judge reads.

use std::fs;

use cerrojo::{
    Break, Options, Share,
    backend::memory::Memory,
    record::{Access, Recorder},
};
use cerrojo_lab::{
    history::{History, Op, Outcome},
    judge::{LIMIT, Ruling, judge},
};

const CLIENT: &str = "a \"client\"\n";

#[tokio::test]
async fn every_call_and_belief_is_recorded_without_the_owner_id() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let recorder = Recorder::append_to(file.path(), CLIENT).unwrap();
    let locks = recorder.locker(Memory::new(), Options::default());
    let guard = locks.acquire("job").await.unwrap();
    let (name, owner, ttl, token) =
        (guard.name().clone(), guard.owner(), guard.ttl(), guard.token());
    locks.try_acquire("job").await.unwrap_err();
    recorder.begin(Access::read("log").token(token)).returned("a");
    recorder.begin(Access::append("log", "b").token(token)).admitted();
    recorder.begin(Access::write("log", "c").replaces("a")).conflicted();
    recorder.begin(Access::write("log", "d")).refused();
    drop(recorder.begin(Access::write("log", "e").replaces("ab")));
    guard.detach().await.unwrap();
    locks.renew(&name, owner, ttl).await.unwrap();
    let guard = locks.resume(&name, owner, ttl).await.unwrap();
    locks.break_lock(&name, Break::AtExpiry).await.unwrap();
    guard.release().await.unwrap();
    locks.release(&name, owner).await.unwrap_err();
    locks.break_lock(&name, Break::Now).await.unwrap();
    recorder.died("another");
    recorder.check().unwrap();

    let history = History::read(file.path()).unwrap();
    let calls = Vec::from_iter(
        history.calls.iter().map(|call| format!("{} {}", call.ask.op, call.outcome())),
    );
    let expected = "acquire ok, acquire refused, read ok, append ok, write conflict, write refused, \
        write unknown, detach ok, renew ok, resume ok, break_at_expiry ok, release ok, release refused, break refused";
    assert_eq!(calls.join(", "), expected);
    let first = &history.calls[0];
    assert_eq!(
        (first.ask.op, first.outcome(), first.ask.client.as_str()),
        (Op::Acquire, Outcome::Ok, CLIENT)
    );
    assert_eq!(first.success().unwrap().token, Some(token.get()));
    assert_eq!((history.sure.len(), history.done.len(), history.died.len()), (2, 2, 1));
    assert!(
        judge(&history, LIMIT)
            .verdicts()
            .iter()
            .all(|(_, verdict)| verdict.ruling() == Ruling::Holds)
    );
    assert!(!fs::read_to_string(file.path()).unwrap().contains(&owner.to_hex()));
    assert!(!fs::read_to_string(file.path()).unwrap().contains("share"));
}

#[tokio::test]
async fn shares_downgrades_and_both_kinds_of_break_are_recorded() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let recorder = Recorder::append_to(file.path(), CLIENT).unwrap();
    let locks = recorder.locker(Memory::new(), Options::default());
    let take = async |share| locks.try_acquire("job").share(share).await.unwrap();
    let mut writer = take(Share::Exclusive).await;
    let (name, owner) = (writer.name().clone(), writer.owner());
    writer.downgrade().await.unwrap();
    locks.renew(&name, owner, writer.ttl()).await.unwrap();
    let readers = [take(Share::Shared).await, take(Share::Shared).await];
    locks.break_holder(&name, &owner.to_hex(), Break::AtExpiry).await.unwrap();
    locks.break_holder(&name, &readers[0].owner().short(), Break::Now).await.unwrap();
    locks.break_lock(&name, Break::Now).await.unwrap();
    let _permits = take(Share::permits(2, 4).unwrap()).await;

    let text = fs::read_to_string(file.path()).unwrap();
    let history = History::parse(&text).unwrap();
    let calls = Vec::from_iter(history.calls.iter().map(|call| {
        format!("{} {} {}", call.ask.op, call.share().unwrap_or_default(), call.outcome())
    }));
    let expected = "acquire ok, downgrade ok, renew shared ok, acquire shared ok, acquire shared ok, \
        break_holder_at_expiry refused, break_holder ok, break ok, acquire 2/4 ok";
    assert_eq!(calls.join(", ").replace(" exclusive", ""), expected);
    let judgement = judge(&history, LIMIT);
    assert_eq!((judgement.ruling(), judgement.belief.explained), (Ruling::Holds, 3));
    assert!(!text.contains(&owner.to_hex()));

    // A break of one would have left the other readers in.
    let of_one = text.replace(r#""op":"break","#, r#""op":"break_holder","owner":"x","#);
    assert_eq!(judge(&History::parse(&of_one).unwrap(), LIMIT).service.ruling(), Ruling::Violated);
}

#[tokio::test]
async fn a_full_disk_fails_the_check_and_no_lock() {
    let recorder = Recorder::append_to("/dev/full", CLIENT).unwrap();
    let locks = recorder.locker(Memory::new(), Options::default());
    locks.acquire("job").await.unwrap().release().await.unwrap();
    assert!(recorder.check().unwrap_err().to_string().contains("do not judge it"));
}
