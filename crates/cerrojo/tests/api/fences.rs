use cerrojo::{
    FencedLocker, StoreId,
    backend::memory::Memory,
    fence::{Fence, FileError, PresentedGrant, file::FencedFile, log::FencedLog, state::StateFile},
};

#[tokio::test]
async fn every_fence_takes_a_guard_and_refuses_an_older_grant()
-> Result<(), Box<dyn std::error::Error>> {
    let (folder, locks) = (tempfile::tempdir()?, FencedLocker::new(Memory::new()));
    let old = locks.with("job", async |guard| PresentedGrant::from(&guard)).await?;
    let guard = locks.acquire("job").await?;

    let file = FencedFile::at(folder.path().join("file"));
    file.under(old).update(|_| "old").await?;
    assert_eq!(file.under(&guard).read().await?.unwrap(), b"old");
    assert!(matches!(file.under(old).update(|_| "late").await, Err(FileError::Stale(_))));

    let log = FencedLog::at(folder.path().join("log"));
    log.under(old).append("old").await?;
    assert_eq!(log.under(&guard.claim()).read().await?.count(), 1);
    assert!(matches!(log.under(old).append("late").await, Err(FileError::Stale(_))));

    let state = StateFile::at(folder.path().join("state"));
    state.under(&guard).admit().await?;
    let foreign = state.under((guard.token(), StoreId::random())).admit().await;
    assert!(matches!(foreign, Err(FileError::OtherStore { .. })));

    let mut fence = Fence::default();
    fence.admit(&guard)?;
    assert_eq!(fence.admit(old).unwrap_err().highest, guard.token().get());
    Ok(())
}

#[test]
fn a_grant_is_read_as_people_save_it() {
    let store = StoreId::random();
    let grant = PresentedGrant::parse("\u{feff}34\r\n", &format!(" \"{store}\"\n")).unwrap();
    assert_eq!((grant.token.get(), grant.store), (34, store));
    let said = |token, store| PresentedGrant::parse(token, store).unwrap_err().to_string();
    assert!(said("0", "").starts_with("a fencing token is"));
    assert!(said("34", "").starts_with("a store id is"));
}
