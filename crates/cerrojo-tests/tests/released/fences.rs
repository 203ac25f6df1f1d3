//! The resource's side.

use std::time::Duration;

use cerrojo::{
    Locker, StoreId,
    backend::memory::Memory,
    fence::{
        Fence, FileError, NotAToken, PresentedToken, Stale,
        file::FencedFile,
        log::{FencedLog, Record, Records},
        postgres::{FenceTable, TableError},
        state::{DEFAULT_WAIT, State, StateFile},
    },
};

#[tokio::test]
async fn a_fence_refuses_what_is_stale() {
    let locks = Locker::new(Memory::new());
    let guard = locks.acquire("a").await.unwrap();
    let mut fence = Fence::resume(0);
    fence.admit(guard.token()).unwrap();
    assert_eq!(fence.highest(), guard.token().get());
    let presented: PresentedToken = "7".parse().unwrap();
    assert_eq!(presented.get(), 7);
    let wrong: NotAToken = "x".parse::<PresentedToken>().unwrap_err();
    assert!(!wrong.to_string().is_empty());
    fence.admit(presented).unwrap();
    let stale: Stale = fence.admit(guard.token()).unwrap_err();
    assert_eq!((stale.presented, stale.highest), (guard.token().get(), 7));
    assert_eq!(Fence::default().highest(), 0);
}

#[tokio::test]
async fn files_and_logs_are_fenced() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two): (PresentedToken, PresentedToken) = ("1".parse().unwrap(), "2".parse().unwrap());
    let (store, other) = (StoreId::random(), StoreId::random());
    let file = FencedFile::at(folder.path().join("file")).wait(DEFAULT_WAIT);
    file.update(two, store, |before: Option<&[u8]>| [before.unwrap_or_default(), b"x"].concat())
        .await
        .unwrap();
    assert_eq!(file.read(two, store).await.unwrap().unwrap(), b"x");
    assert!(matches!(file.read(one, store).await.unwrap_err(), FileError::Stale(_)));
    assert!(matches!(file.read(two, other).await.unwrap_err(), FileError::OtherStore { .. }));
    let state: State = file.state().await.unwrap();
    assert_eq!((state.store(), state.highest()), (Some(store), 2));
    file.adopt(other).await.unwrap();

    let log = FencedLog::at(folder.path().join("log")).wait(Duration::from_secs(1));
    log.append(one, store, *b"first").await.unwrap();
    log.append(two, store, "second").await.unwrap();
    let records: Records = log.records().await.unwrap();
    let records: Vec<Record> = records.collect::<Result<_, _>>().unwrap();
    assert_eq!(
        records.iter().map(|it| it.bytes.as_slice()).collect::<Vec<_>>(),
        [&b"first"[..], b"second"]
    );
    assert!(records.iter().all(|record| record.store == store && record.token.get() < 3));
    assert_eq!(log.read(two, store).await.unwrap().count(), 2);
    log.adopt(other).await.unwrap();
    assert_eq!(log.state().await.unwrap().store(), Some(other));

    let state = StateFile::of(folder.path().join("resource")).wait(DEFAULT_WAIT);
    assert_eq!(StateFile::at(state.path()).path(), state.path());
    state.admit(one, None).await.unwrap();
    state.adopt(store).await.unwrap();
    state.admit(two, store).await.unwrap();
    assert_eq!(state.state().await.unwrap().highest(), 2);
}

#[test]
fn a_table_of_fences_says_its_sql() {
    let table = FenceTable::named("public", "fences").unwrap();
    assert!(table.init_sql(&["role"]).unwrap().contains("fences"));
    assert!(FenceTable::default().init_sql(&[]).is_ok());
    let _ = |error: TableError| match error {
        TableError::Stale(stale) => stale.highest,
        TableError::OtherStore { .. } => 0,
        _ => 1,
    };
}

/// In the user's own transaction; it compiles.
#[expect(dead_code, reason = "it has to compile")]
async fn in_a_transaction(
    table: &FenceTable,
    client: &mut tokio_postgres::Client,
) -> Result<(), TableError> {
    table.init(client, &["role"]).await?;
    let (store, token): (StoreId, PresentedToken) = (StoreId::random(), "1".parse().unwrap());
    let transaction = client.transaction().await.unwrap();
    table.admit(&transaction, store, "resource", token).await?;
    transaction.commit().await.unwrap();
    table.adopt(client, store, "resource").await
}
