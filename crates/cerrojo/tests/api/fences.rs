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

// Proves: fence
#[tokio::test]
async fn readers_pass_every_fence_together_until_a_newer_writer_comes()
-> Result<(), Box<dyn std::error::Error>> {
    let (folder, locks) = (tempfile::tempdir()?, FencedLocker::new(Memory::new()));
    let file = FencedFile::at(folder.path().join("file"));
    let log = FencedLog::at(folder.path().join("log"));
    let state = StateFile::at(folder.path().join("state"));
    let write = async |grant: PresentedGrant| {
        let at = (file.under(grant), log.under(grant), state.under(grant));
        [
            at.0.update(|_| "text").await.err(),
            at.1.append("text").await.err(),
            at.2.admit().await.err(),
        ]
    };
    let read = async |grant: PresentedGrant| {
        let at = (file.under(grant), log.under(grant), state.under(grant));
        [at.0.read().await.err(), at.1.read().await.err(), at.2.admit_read().await.err()]
    };
    let passed =
        |errors: [Option<FileError>; 3]| assert!(errors.iter().all(Option::is_none), "{errors:?}");
    let stale = |errors: [Option<FileError>; 3]| {
        assert!(errors.iter().all(|it| matches!(it, Some(FileError::Stale(_)))), "{errors:?}");
    };

    let mut first = locks.acquire("job").await?;
    let as_writer = PresentedGrant::from(&first);
    passed(write(as_writer).await);
    first.downgrade().await?;
    let second = locks.acquire("job").shared().await?;
    let readers = [PresentedGrant::from(&second.claim()), PresentedGrant::from(&first)];
    assert_eq!(readers[1], as_writer.as_reader());
    for reader in readers {
        passed(read(reader).await);
        let errors = write(reader).await;
        assert!(errors.iter().all(|it| matches!(it, Some(FileError::ReadOnly(_)))), "{errors:?}");
    }
    stale(write(as_writer).await);
    let seen = file.state().await?;
    assert_eq!((seen.written(), seen.highest()), (first.token().get(), second.token().get()));

    drop((first, second));
    let writer = locks.acquire("job").await?;
    passed(write((&writer).into()).await);
    stale(read(readers[0]).await);
    Ok(())
}

#[tokio::test]
async fn holders_of_permits_are_writers_to_a_fence() -> Result<(), Box<dyn std::error::Error>> {
    let (folder, locks) = (tempfile::tempdir()?, FencedLocker::new(Memory::new()));
    let one = locks.acquire("gpu").permits(1, 2).await?;
    let two = locks.acquire("gpu").permits(1, 2).await?;
    let [first, second] = ["first", "second"].map(|name| FencedFile::at(folder.path().join(name)));
    second.under(&two).update(|_| "two").await?;
    first.under(&one).update(|_| "one").await?;
    assert!(matches!(second.under(&one).update(|_| "one").await, Err(FileError::Stale(_))));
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
