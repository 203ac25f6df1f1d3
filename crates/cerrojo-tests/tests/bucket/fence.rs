//! What is peculiar to the fence for objects. The program `fences` runs the public suite on it.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    sync::{Arc, mpsc},
};

use cerrojo::{
    ErrorKind, StoreId,
    fence::{
        PresentedGrant,
        file::FencedFile,
        object::{FencedObject, ObjectError},
    },
};
use cerrojo_testbed::{Cloud, Fault};
use cerrojo_tests::{LONG, Outcome, test, until};
use libtest_mimic::Trial;
use object_store::{ObjectStoreExt, memory::InMemory};

use crate::{
    faults::after_a_lost_reply,
    site::{Servers, Site, grant, on},
};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let all = on!(
        servers,
        Cloud::ALL,
        a_late_write_is_refused_although_the_data_is_the_same,
        a_deletion_keeps_the_fence,
        a_change_is_made_once_whatever_its_answer_says,
        a_change_that_was_made_is_not_called_stale,
        a_write_that_has_lost_is_made_again_before_its_answer_comes,
        a_refusal_after_the_write_loses_no_data_and_leaves_none,
    );
    let others = [
        test(
            "file::a_file_keeps_its_mode_and_is_no_fenced_file",
            a_file_keeps_its_mode_and_is_no_fenced_file,
        ),
        test("file::data_behind_a_head_stays_as_it_is", data_behind_a_head_stays_as_it_is),
        test("in-memory::a_plain_object_is_left_alone", a_plain_object_is_left_alone),
        test("in-memory::a_fence_adopts_another_store_once", a_fence_adopts_another_store_once),
    ];
    all.chain(others).collect()
}

fn is_stale<T>(answer: &Result<T, ObjectError>) -> bool {
    matches!(answer, Err(ObjectError::Stale(_)))
}

fn add_one(old: Option<&[u8]>) -> Vec<u8> {
    [old.unwrap_or_default(), b"I"].concat()
}

/// The newer holder only reads. With the token in metadata, S3 would keep the ETag and take the write.
// Proves: fence
async fn a_late_write_is_refused_although_the_data_is_the_same(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.under(grant(33)).write("old").await?;
    site.relay.plan("PUT", &[Fault::Withheld, Fault::Refused(403)]);
    let unknown = relayed.under(grant(33)).write("late").await.unwrap_err();
    assert!(
        matches!(unknown, ObjectError::Store(error) if error.kind() == ErrorKind::Indeterminate)
    );
    assert_eq!(direct.under(grant(34)).read().await?.unwrap(), b"old");
    assert_eq!(site.relay.deliver_withheld()?, [412]);
    assert_eq!(direct.peek().await?.unwrap(), b"old");
    Ok(())
}

// Proves: fence
async fn a_deletion_keeps_the_fence(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    let mut is_first = true;
    site.relay.follow(move |request| {
        let is_of_value = request.method == "PUT" && request.target.ends_with("value");
        if is_of_value && std::mem::take(&mut is_first) { Fault::Withheld } else { Fault::None }
    });
    relayed.under(grant(33)).write("old").await?;
    direct.under(grant(34)).delete().await?;
    assert!(matches!(site.relay.deliver_withheld()?[..], [409 | 412]), "a late copy made it again");
    assert!(is_stale(&relayed.under(grant(33)).write("late").await));
    assert_eq!(
        (direct.under(grant(34)).read().await?, direct.state().await?.has_data),
        (None, false)
    );
    direct.under(grant(35)).write("").await?;
    assert_eq!(direct.peek().await?, Some(Vec::new()));
    Ok(())
}

// Proves: unknown-outcome
async fn a_change_is_made_once_whatever_its_answer_says(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.under(grant(1)).write("").await?;
    let faults = [
        Fault::Twice,
        Fault::ReplyLost,
        Fault::Disowned(429),
        Fault::Refused(409),
        Fault::Withheld,
    ];
    for object in [relayed.clone(), relayed.behind_head()] {
        for fault in faults {
            site.relay.plan("PUT", &[fault; 3]);
            object.under(grant(1)).update(add_one).await?;
            site.relay.deliver_withheld()?;
        }
    }
    assert_eq!(direct.peek().await?.unwrap().len(), 2 * faults.len());
    Ok(())
}

/// A newer holder builds on the change before its writer reads the object again.
// Proves: unknown-outcome
async fn a_change_that_was_made_is_not_called_stale(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.under(grant(33)).write("").await?;
    let (has_written, written) = mpsc::channel::<()>();
    site.relay.follow(after_a_lost_reply(written));
    let newer = async {
        until("it is written", async || Ok(direct.peek().await?.unwrap() == b"I")).await?;
        direct.under(grant(34)).update(add_one).await?;
        drop(has_written);
        Outcome::Ok(())
    };
    let (older, newer) = tokio::join!(relayed.under(grant(33)).update(add_one), newer);
    assert!(older.is_ok() && newer.is_ok(), "{older:?} {newer:?}");
    assert_eq!(direct.peek().await?.unwrap(), b"II");
    Ok(())
}

/// By the time that a slow refusal arrives, the head may no longer name the change that has won.
async fn a_write_that_has_lost_is_made_again_before_its_answer_comes(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.under(grant(1)).write("").await?;
    let ((has_arrived, arrived), (may_go_on, goes_on)) = (mpsc::channel(), mpsc::channel::<()>());
    let mut is_first = true;
    site.relay.follow(move |request| {
        if request.method == "PUT" && std::mem::take(&mut is_first) {
            has_arrived.send(()).unwrap();
            let _closed = goes_on.recv();
            return Fault::ReplyLate(LONG * 2);
        }
        Fault::None
    });
    let winner = async {
        until("the write is on its way", async || Ok(arrived.try_recv().is_ok())).await?;
        direct.under(grant(1)).update(add_one).await?;
        drop(may_go_on);
        Outcome::Ok(())
    };
    let (loser, winner) = tokio::join!(relayed.under(grant(1)).update(add_one), winner);
    assert!(loser.is_ok() && winner.is_ok(), "{loser:?} {winner:?}");
    assert_eq!(direct.peek().await?.unwrap(), b"II");
    Ok(())
}

// Proves: unknown-outcome
async fn a_refusal_after_the_write_loses_no_data_and_leaves_none(site: Site) -> Outcome {
    let [relayed, direct] = site.object()?;
    direct.clone().behind_head().under(grant(1)).write("old").await?;
    for status in [400, 499] {
        site.relay.plan("PUT", &[Fault::None, Fault::Disowned(status)]);
        relayed.under(grant(1)).write(status.to_string()).await?;
        assert_eq!(direct.peek().await?.unwrap(), status.to_string().as_bytes());
    }
    site.relay.plan("PUT", &[Fault::None, Fault::Refused(403)]);
    let refused = relayed.under(grant(1)).write("new").await.unwrap_err();
    assert!(matches!(refused, ObjectError::Store(error) if error.kind() == ErrorKind::Invalid));
    assert!(site.methods().ends_with("PUT PUT GET DELETE"), "its data was left");
    site.relay.plan("DELETE", &[Fault::Refused(503)]);
    relayed.under(grant(1)).delete().await?;
    assert_eq!(site.methods(), "GET PUT DELETE DELETE");
    Ok(())
}

async fn a_file_keeps_its_mode_and_is_no_fenced_file() -> Outcome {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("value");
    let object = FencedObject::at(&format!("file://{}", path.display()))?;
    object.under(grant(9)).write("kept").await?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    assert!(FencedFile::at(&path).under(grant(1)).update(|_| "stale").await.is_err());
    assert_eq!(object.under(grant(10)).read().await?.unwrap(), b"kept");
    assert_eq!(fs::metadata(&path)?.permissions().mode() & 0o777, 0o600);
    Ok(())
}

async fn data_behind_a_head_stays_as_it_is() -> Outcome {
    let folder = tempfile::tempdir()?;
    let plain = FencedObject::at(&format!("file://{}/report", folder.path().display()))?;
    let files = || fs::read_dir(folder.path().join("report.data")).map(Iterator::count);
    plain.clone().behind_head().under(grant(1)).write(b"\x00PAR1\n".to_vec()).await?;
    plain.under(grant(2)).update(add_one).await?;
    assert!(is_stale(&plain.under(grant(1)).write("late").await));
    let path = format!("/{}", plain.state().await?.data_key.unwrap());
    assert_eq!((fs::read(&path)?, files()?), (b"\x00PAR1\nI".to_vec(), 1));
    fs::remove_file(path)?;
    assert!(matches!(plain.peek().await, Err(ObjectError::Damaged { .. })));
    plain.under(grant(2)).write("new").await?;
    plain.under(grant(2)).delete().await?;
    assert_eq!((files()?, plain.state().await?.highest), (0, 2));
    assert_eq!(fs::read_dir(folder.path())?.count(), 2, "a probe or a draft is left");
    Ok(())
}

async fn a_plain_object_is_left_alone() -> Outcome {
    let (memory, key) = (Arc::new(InMemory::new()), "plain".into());
    memory.put(&key, "a,b\n".into()).await?;
    let object = FencedObject::from_client(Arc::<InMemory>::clone(&memory), "plain")?;
    let fenced = object.under(grant(1));
    for answer in [fenced.read().await.map(drop), fenced.write("").await, fenced.delete().await] {
        assert!(answer.unwrap_err().to_string().contains("does not begin with a fence"));
    }
    assert_eq!(memory.get(&key).await?.bytes().await?, "a,b\n");
    assert!(["", "a//b", "../a", &"k".repeat(986)].iter().all(|key| object.with_key(key).is_err()));
    Ok(())
}

// Proves: store-id
async fn a_fence_adopts_another_store_once() -> Outcome {
    let object = FencedObject::from_client(Arc::new(InMemory::new()), "value")?;
    let new = |token| PresentedGrant { store: StoreId::from_bytes([8; 16]), ..grant(token) };
    object.under(grant(9)).write("kept").await?;
    assert!(matches!(object.under(new(2)).read().await, Err(ObjectError::OtherStore { .. })));
    assert_eq!(object.adopt(new(2).store).await?.highest, 0);
    assert_eq!(object.under(new(2)).read().await?.unwrap(), b"kept");
    assert_eq!(object.adopt(new(2).store).await?.highest, 2);
    assert!(is_stale(&object.under(new(1)).read().await));
    Ok(())
}
